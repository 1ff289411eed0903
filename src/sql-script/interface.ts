/**
 * Public interface of the `sql-script` layer: runs scripts as SQLite would, and knows at each statement which transaction is open. It
 * uses nothing of Node.js, so it also runs in browsers.
 */
export { FlatTransactions } from './atomic-script.ts';
export { ForeignKeysPragmaChecker } from './foreign-keys-pragma.ts';
export { RequestConnection } from './request-connection.ts';
export { type Lines, Script, type ScriptOptions } from './script.ts';
export {
  type BeginOptions,
  type Outcome,
  type ScriptConnection,
  type ScriptListener,
  ScriptRunner,
  type StatementRange,
} from './script-runner.ts';
export { SentStatements } from './sent-statements.ts';
export { type OpenTransaction, SessionTransaction } from './session-transaction.ts';
export { controlsTransaction, requireReleasedSavepoints, type ScriptStatement } from './transaction-stack.ts';
