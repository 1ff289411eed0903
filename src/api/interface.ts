/** Interface of the `api` layer: what the library and the client `quorate/client` have in common. */
export {
  type BinaryRead,
  binarySize,
  decodeRead,
  decodeRows,
  encodeRead,
  encodeRows,
  requestOf,
  type UndecodedRows,
  valueCountOf,
} from './binary-read.ts';
export { type ChangeFeed, iterateChanges } from './change-iteration.ts';
export { TextBytes } from './change-messages.ts';
export type * from './changes.ts';
export { EarlierMethods, earlierBatch, earlierOutcome, runBatch } from './deprecated-methods.ts';
export type * from './deprecated-names.ts';
export { OpenTransaction } from './open-transaction.ts';
export {
  checkOptions,
  consistencyLevel,
  flag,
  milliseconds,
  type OptionRule,
  type OptionRules,
  object,
  oneOf,
  text,
  texts,
} from './options.ts';
export type * from './quorate-database.ts';
export { outcomeOf, rowObject, rowsOf, unknownOutcome } from './rows.ts';
export type * from './sql-values.ts';
export { TransactionScope } from './transaction-scope.ts';
export { safeInteger, unsupportedValue } from './unsupported-value.ts';
export { requireNotStopped, stoppedBySignal } from './write-signal.ts';
