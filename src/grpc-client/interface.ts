/** Interface of the `client` layer: the internal gRPC client for nodes. */
export type { BackupArchive, BackupRestorer, Receiver } from './backup-access.ts';
export { unary, writeMessage } from './call.ts';
export { type ComparedNode, type PrepareOptions, pageLimits, rangeLimits } from './compared-node.ts';
export {
  type Comparison,
  type ComparisonCursor,
  type ComparisonOptions,
  compareNodes,
  type Difference,
  type DifferentRange,
  differingParts,
  type RowDifference,
} from './comparison.ts';
export {
  type ExecuteAnswer,
  type ExecuteOptions,
  forwardedUserHeader,
  NodeClient,
  type NodeClientOptions,
} from './node-client.ts';
export type { RemoteBackups } from './remote-backups.ts';
export { RemoteDatabase } from './remote-database.ts';
export type { MemberRequest } from './remote-multi.ts';
export { type RemoteBeginOptions, RemoteTransaction } from './remote-transaction.ts';
export { RemoteWriter, type RemoteWriterOptions, type WriterConnection } from './remote-writer.ts';
export { ReplicationPump, type ReplicationPumpOptions, type ReplicationPumpState } from './replication-pump.ts';
export {
  fromWirePragmas,
  fromWireResult,
  fromWireStatement,
  fromWireStatementResult,
  type QueryResult,
  toWireResult,
  toWireStatement,
} from './value-codec.ts';
export { sqlMayWrite } from './write-errors.ts';
