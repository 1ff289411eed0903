import { isQuorateError } from '../../errors/interface.ts';
import {
  type ParameterList,
  type PragmaCall,
  pragmaColumns,
  type ReadConnection,
  requiresTable,
  type Statement as SqlStatement,
  type SqlValue,
  type StatementResult,
  type StatementText,
  suspendedTriggersTable,
  type TransactionCommand,
  tokenize,
} from '../../sqlite/interface.ts';
import type { ConnectionPragmas } from './connection-pragmas.ts';
import type { Changes, EngineStatement, ResultColumn } from './engine.ts';
import { FilePragmas } from './file-pragmas.ts';
import { LocalStatement } from './local-statement.ts';
import { rounded } from './rows.ts';

type Values = readonly SqlValue[];

/** The connection that a statement belongs to. */
export interface StatementOwner {
  /** Whether reads must see what the open transaction has written. */
  readonly isWriting: boolean;
  /** Whether the open transaction has changed the schema, which the connection for reads cannot see. */
  readonly hasChangedSchema: boolean;
  readonly hasFunctions: boolean;
  readonly pragmas: Pick<ConnectionPragmas, 'requireWritable' | 'trustsSchema' | 'valueOf'>;
  readonly lastChange: Changes;
  /** The connection of this thread for reads. In a transaction, they all see the same state. */
  readonly reader: ReadConnection;
  /** The same for preparing statements, which pins no state. */
  readonly preparer: ReadConnection;
  /** Keeps this connection open during an iteration, also if the file is replaced. Returns a function that ends it. */
  holdReader(): () => void;
  /** See `FilePragmas.run`. */
  runFilePragma(pragma: PragmaCall): string | undefined;
  /** Runs a statement that writes, or that must see what this transaction has written. */
  write(statement: SqlStatement, text: StatementText): StatementResult;
  /** The names of the columns that a statement returns inside the present transaction. */
  describe(sql: string): readonly string[];
  /** The same with their tables, after the transaction has changed the schema. */
  describeUncommitted(sql: string): readonly ResultColumn[];
  /** Runs BEGIN, COMMIT, ROLLBACK, or a statement about a savepoint. */
  control(command: TransactionCommand, sql: string): void;
}

/** A statement prepared on the connection for reads. */
interface Local {
  readonly connection: ReadConnection;
  readonly statement: LocalStatement;
}

/** A statement of a database of this node. */
export class ReplicatedStatement implements EngineStatement {
  readonly isReader: boolean;
  readonly #owner: StatementOwner;
  readonly #text: StatementText;
  readonly #filePragma: PragmaCall | undefined;
  /** Whether it reads, as far as is known. */
  #reads: boolean;
  #local: Local | undefined;
  /** Columns of the last result from the writer. */
  #remoteColumns: readonly string[] | undefined;

  constructor(owner: StatementOwner, text: StatementText, pragma: PragmaCall | undefined) {
    this.#owner = owner;
    this.#text = text;
    this.#reads = this.#text.kind === 'read' || this.#text.kind === 'pragma';
    this.#filePragma = pragma !== undefined && FilePragmas.includes(pragma) ? pragma : undefined;
    this.isReader = this.#hasColumns(pragma);
  }

  /** Also reports errors in the statement. */
  #hasColumns(pragma: PragmaCall | undefined): boolean {
    const { kind, sql, command } = this.#text;
    const owner = this.#owner;
    if (command !== undefined) {
      return false;
    }
    if (kind === 'pragma' && (pragma === undefined || !requiresTable(pragma))) {
      // Some pragmas take effect when they are prepared.
      return pragmaColumns(sql).length > 0;
    }
    if (owner.hasChangedSchema) {
      return owner.describe(sql).length > 0;
    }
    try {
      return this.#prepared(owner.preparer).columns.length > 0;
    } catch (error) {
      if (owner.isWriting) {
        // The primary may have tables that have not reached this replica yet.
        return owner.describe(sql).length > 0;
      }
      if (!owner.preparer.isCausedBySuspendedTrigger(error)) {
        throw error;
      }
      return tokenize(sql).some(({ text }) => text === 'RETURNING');
    }
  }

  get isReadOnly(): boolean {
    return this.#text.isReadOnly;
  }

  get parameters(): ParameterList {
    return this.#text.parameters;
  }

  get columns(): readonly string[] {
    if (this.#text.kind === 'pragma') {
      return this.describe().map(({ name }) => name);
    }
    return this.#remoteColumns ?? this.#prepared(this.#owner.preparer).columns;
  }

  describe(): readonly ResultColumn[] {
    const { kind, sql } = this.#text;
    if (kind === 'pragma') {
      return pragmaColumns(sql);
    }
    const owner = this.#owner;
    if (this.#remoteColumns !== undefined) {
      // SQLite notices a new schema only when a statement runs, and this one has run on the writer.
      this.#local = undefined;
    }
    return owner.hasChangedSchema
      ? owner.describeUncommitted(sql)
      : this.#prepared(owner.preparer).describe().map(withVisibleTable);
  }

  run(values: Values): Changes {
    const { command, sql } = this.#text;
    if (command !== undefined) {
      this.#owner.control(command, sql);
    } else if (this.#reads) {
      // Like better-sqlite3, this stops at the first row.
      this.get(values, true);
    } else {
      const { changes } = this.#write(values);
      return { changes, lastInsertRowid: this.#owner.lastChange.lastInsertRowid };
    }
    return { changes: 0, lastInsertRowid: this.#owner.lastChange.lastInsertRowid };
  }

  get(values: Values, bigints: boolean): Values | undefined {
    return this.#read(
      (statement) => statement.get(values, bigints),
      () => this.#rows(values, bigints)[0],
    );
  }

  all(values: Values, bigints: boolean): readonly Values[] {
    return this.#read(
      (statement) => statement.all(values, bigints),
      () => this.#rows(values, bigints),
    );
  }

  iterate(values: Values, bigints: boolean): Iterator<Values> {
    return this.#read(
      (statement) => this.#held(statement.iterate(values, bigints)),
      () => this.#rows(values, bigints)[Symbol.iterator](),
    );
  }

  *#held(rows: Iterable<Values>): Generator<Values, undefined> {
    const release = this.#owner.holdReader();
    try {
      yield* rows;
    } finally {
      release();
    }
    return undefined;
  }

  /** Runs a read in this thread if possible. Some queries turn out to write, such as those that optimize a full-text index. */
  #read<Result>(local: (statement: LocalStatement) => Result, remote: () => Result): Result {
    if (!this.#reads || (this.#owner.isWriting && this.#filePragma === undefined)) {
      return remote();
    }
    try {
      const instead = this.#filePragma && this.#owner.runFilePragma(this.#filePragma);
      const result = local(this.#prepared(this.#owner.reader, instead));
      this.#remoteColumns = undefined;
      return result;
    } catch (error) {
      if (!isWriteRefusal(error)) {
        throw error;
      }
      this.#reads = this.#text.kind === 'pragma';
      return remote();
    }
  }

  #rows(values: Values, bigints: boolean): readonly Values[] {
    const { rows } = this.#write(values);
    return bigints ? rows : rows.map((row) => row.map(rounded));
  }

  #write(values: Values): StatementResult {
    const { sql, isReadOnly } = this.#text;
    if (!(isReadOnly && this.#owner.isWriting)) {
      this.#owner.pragmas.requireWritable();
    }
    const result = this.#owner.write({ sql, parameters: withCopies(values), exactNumbers: true }, this.#text);
    this.#remoteColumns = result.columns;
    return result;
  }

  #prepared(connection: ReadConnection, sql = this.#text.sql): LocalStatement {
    connection.trustSchema({ isTrusted: this.#owner.pragmas.trustsSchema });
    if (this.#local?.connection !== connection || this.#text.kind === 'pragma') {
      const foreignKeys = this.#owner.pragmas.valueOf('foreign_keys') === 1n;
      const prepared = connection.prepare(sql, { foreignKeys });
      const statement = new LocalStatement(prepared, () => !this.#owner.hasFunctions);
      this.#local = { connection, statement };
    }
    return this.#local.statement;
  }
}

/** A query of the schema also reads the table in which a replica keeps its triggers, and SQLite names that one. */
function withVisibleTable(column: ResultColumn): ResultColumn {
  return column.table === suspendedTriggersTable ? { ...column, table: 'sqlite_master' } : column;
}

/** A view would be sent to another thread with everything else in its buffer. */
function withCopies(values: Values): Values {
  for (const value of values) {
    if (value instanceof Uint8Array) {
      return values.map((each) => (each instanceof Uint8Array ? Uint8Array.from(each) : each));
    }
  }
  return values;
}

/** https://www.sqlite.org/rescode.html#readonly */
const readOnly = 8;

function isWriteRefusal(error: unknown): boolean {
  const { errcode } = error as { readonly errcode?: number };
  return isQuorateError(error) ? error.code === 'READ_ONLY_QUERY' : ((errcode ?? 0) & 0xff) === readOnly;
}
