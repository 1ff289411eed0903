/** Public API of the client: everything that `import … from 'quorate/client'` exports. */
export type {
  AckLevel,
  BatchResult,
  BatchStatement,
  Change,
  ChangedTransaction,
  ChangeOptions,
  ChangeSource,
  Consistency,
  ExecuteResult,
  QuorateDatabase,
  ReadOptions,
  Row,
  RowOptions,
  RunResult,
  SqlParameters,
  SqlValue,
  Statement,
  StatementOutcome,
  Transaction,
  WriteResult,
} from '../api/interface.ts';
export { type ErrorCode, type ErrorDetails, errorCodes, isQuorateError, QuorateError } from '../errors/interface.ts';
export {
  IncompleteMigrationError,
  type MigrateOptions,
  type MigrationResult,
  migrate,
  type RolloutOptions,
  type RolloutProgress,
  type RolloutReport,
} from '../migrations/interface.ts';
export type { Logger } from '../runtime/interface.ts';
export { connect, type FollowingClient } from './connect.ts';
export type { OperationOptions, QueryOptions } from './deprecated-names.ts';
export { migrateDatabases } from './migrate-databases.ts';
export type { Session } from './session.ts';
export type {
  ClientLimits,
  ClientStatus,
  ConnectOptions,
  MemberView,
  NodeUse,
  ReadPreference,
  TimeLimit,
  Topology,
  TransactionOptions,
  WriteOptions,
} from './types.ts';
