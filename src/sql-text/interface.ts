/** Public interface of the `sql-text` layer: tokens, statements and pragmas of SQL text. It needs no SQLite, so clients can use it, too. */
export * from './pragma-call.ts';
export * from './statement-splitter.ts';
export * from './tokenizer.ts';
export * from './transaction-command.ts';
