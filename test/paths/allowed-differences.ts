/** Everything in which a path may differ from plain SQLite. The tables of the docs have the same rows. */
import { closeSync, openSync, writeFileSync } from 'node:fs';
import type Database from 'quorate/better-sqlite3';
import type { FunctionName } from './functions.ts';
import {
  adapterFilePaths,
  adapterPaths,
  allPaths,
  apiPaths,
  hranaPaths,
  type PathName,
  remoteAdapterPaths,
  type Site,
} from './paths.ts';
import type { Treatment } from './plan.ts';
import type { ConnectionStep, Step } from './program.ts';
import { Sites } from './sites.ts';
import * as treatments from './treatments.ts';

export interface AllowedDifference {
  readonly id: string;
  readonly paths: readonly PathName[];
  /** The two cells of its row in docs/better-sqlite3.md, docs/sql-differences.md or both, as its paths require. */
  readonly subject: string;
  readonly here: string;
  /** Absent if random programs avoid it. Earlier entries of the list see the results of later ones. */
  readonly treat?: Treatment;
  /** Programs that must each differ without this entry, on the first of its paths for each interface, so that an outdated entry fails. */
  readonly examples?: readonly (readonly Step[])[];
  /** The same for calls that programs lack: each must succeed with better-sqlite3, and fail or return something else here. */
  readonly calls?: readonly ((open: typeof Database, file: string) => unknown)[];
  /** The same for what needs a test of its own. */
  readonly exists?: (site: Site) => Promise<boolean>;
}

const apiAndHrana = [...apiPaths, ...hranaPaths];
const replicated = [...adapterFilePaths, ...apiAndHrana];

/** A program from lines of SQL. They run on the first connection, or after `B: ` on the second. */
function program(...lines: (string | ConnectionStep)[]): Step[] {
  return lines.map((line) => {
    if (typeof line !== 'string') {
      return line;
    }
    const [on, sql] = line.startsWith('B: ') ? ([1, line.slice(3)] as const) : ([0, line] as const);
    if (sql === 'BEGIN DEFERRED' || sql === 'BEGIN IMMEDIATE') {
      return { kind: 'begin', on, mode: sql === 'BEGIN DEFERRED' ? 'DEFERRED' : 'IMMEDIATE' };
    }
    return sql === 'COMMIT' ? { kind: 'commit', on } : { kind: sql.startsWith('SELECT') ? 'all' : 'write', on, sql };
  });
}

const define = (name: FunctionName): ConnectionStep => ({ kind: 'define', on: 0, name });

const table = 'CREATE TABLE t (a UNIQUE)';
const insert = 'INSERT INTO t VALUES (1)';

const dataVersion = (db: Database) => db.pragma('data_version', { simple: true });

/** Runs an action with a new connection. */
function connected(action: (db: Database, file: string) => unknown) {
  return async (Connection: typeof Database, file: string) => {
    const db = new Connection(file);
    try {
      return await action(db, file);
    } finally {
      db.close();
    }
  };
}

const ofInterfaces: readonly AllowedDifference[] = [
  {
    id: 'error-codes',
    paths: apiPaths,
    subject: 'error codes such as `SQLITE_BUSY`',
    here: 'are [those of Quorate](errors.md): `DATABASE_LOCKED`, `SQL_ERROR`, and `CONSTRAINT_VIOLATION` with the code of SQLite in `details.sqliteCode`',
    treat: treatments.quorateErrorCodes,
    examples: [program('SELECT missing'), program(table, insert, insert)],
  },
  {
    id: 'blobs',
    paths: apiPaths,
    subject: 'a BLOB in a result',
    here: 'is a `Uint8Array`, not a `Buffer`',
    treat: treatments.blobsAsUint8Array,
    examples: [program("SELECT x'01'")],
  },
  {
    id: 'whole-numbers',
    paths: apiPaths,
    subject: 'a `number` without a fraction as a parameter',
    here: 'is an INTEGER up to 2^53 − 1, not a REAL',
    treat: treatments.wholeNumbersAsIntegers,
    examples: [program({ kind: 'get', on: 0, sql: 'SELECT typeof(?)', args: [1] })],
  },
  {
    id: 'large-integers',
    paths: apiPaths,
    subject: 'an integer that a `number` cannot hold',
    here: 'is not rounded: without `readBigInts`, a result fails with `INTEGER_OUT_OF_RANGE`, and `lastInsertRowid` is a `bigint`',
    treat: treatments.refuseRounding,
    examples: [program('SELECT 9007199254740993'), program(table, 'INSERT INTO t (rowid) VALUES (9007199254740993)')],
  },
];

const ofConnections: readonly AllowedDifference[] = [
  {
    id: 'lock-without-changes',
    paths: replicated,
    subject: 'a statement that has nothing to write, such as `CREATE TABLE IF NOT EXISTS` for an existing table',
    here: 'counts as a write: it needs the write lock, and fails on a read-only connection',
    treat: treatments.skipWritesWithoutLock,
    exists: takesLockWithoutChanges,
  },
  {
    id: 'lock-wait',
    paths: apiAndHrana,
    subject: 'a write while another connection has the lock',
    here: 'waits until that transaction ends. On a server, `hrana-write-wait` limits this for transactions, but not for single statements',
    treat: treatments.waitForLock,
    exists: async (site) => {
      const holder = await site.connect(0);
      const waiter = await site.connect(1);
      await holder.take({ kind: 'begin', on: 0, mode: 'IMMEDIATE' });
      const write = waiter.take({ kind: 'write', on: 1, sql: table });
      await holder.close();
      const { code } = await write;
      await waiter.close();
      return code === undefined;
    },
  },
  {
    id: 'counters-per-transaction',
    paths: apiPaths,
    subject: '`last_insert_rowid()`, `changes()` and `total_changes()`',
    here: 'fail unless their own transaction has set them, because callers share a handle. Use the result of the write, or `RETURNING`. The same holds for [libSQL clients that use a stream for each call](hrana.md#counters)',
    treat: treatments.skipUnknownCounters,
    examples: [program(table, insert, 'SELECT last_insert_rowid(), changes()')],
  },
  {
    id: 'rowid-of-statement',
    paths: apiAndHrana,
    subject: 'the last rowid in the result of a statement that inserts no row',
    here: 'is 0 (Hrana: null), not that of an earlier statement',
    treat: treatments.rowidOfStatement,
    examples: [program(table, 'BEGIN IMMEDIATE', insert, 'DELETE FROM t')],
  },
  {
    id: 'connection-pragmas',
    paths: ['client'],
    subject: '`PRAGMA foreign_keys = OFF` and similar pragmas on their own',
    here: 'are refused, because the client uses several connections. Put them first in a `batch` or `exec`',
    treat: treatments.refuseConnectionPragmas,
    examples: [program('PRAGMA foreign_keys = OFF')],
  },
];

const ofTransactions: readonly AllowedDifference[] = [
  {
    id: 'savepoint-outside-transaction',
    paths: apiPaths,
    subject: '`BEGIN`, or `SAVEPOINT` outside a transaction',
    here: 'is refused. Use `transaction()`',
    treat: treatments.refuseSavepointOutsideTransaction,
    examples: [program('SAVEPOINT first'), program('BEGIN')],
  },
  {
    id: 'failed-commit',
    paths: apiPaths,
    subject: 'a COMMIT that fails on a deferred foreign key',
    here: 'rolls the transaction back, because its function has ended',
    treat: treatments.endTransactionWithCommit,
    examples: [
      program(
        'CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES t DEFERRABLE INITIALLY DEFERRED)',
        ...['BEGIN IMMEDIATE', 'INSERT INTO t VALUES (1, 2)', 'COMMIT', 'INSERT INTO t VALUES (2, 2)', 'COMMIT'],
      ),
    ],
  },
  {
    id: 'lost-transaction',
    paths: apiAndHrana,
    subject: 'statements after an error that rolls back their transaction, as `OR ROLLBACK` does',
    here: 'are refused until the program ends the transaction, so that they are not committed one by one',
    treat: treatments.refuseAfterLostTransaction,
    examples: [program(table, 'BEGIN IMMEDIATE', insert, 'INSERT OR ROLLBACK INTO t VALUES (1)', insert)],
  },
  {
    id: 'first-query',
    paths: replicated,
    subject: 'the snapshot of a deferred transaction',
    here: 'is taken at its first query, even if that reads no table',
    treat: treatments.takeSnapshotAtFirstQuery,
    examples: [program(table, 'BEGIN DEFERRED', 'SELECT 1', `B: ${insert}`, 'SELECT * FROM t')],
  },
  {
    id: 'outdated-snapshot',
    paths: adapterFilePaths,
    subject: '`SQLITE_BUSY_SNAPSHOT` at the first write of a deferred transaction',
    here: 'depends on new records in the log, not on written pages: a commit that changes nothing, or a failover, may or may not cause it',
    treat: treatments.outdateSnapshot,
    examples: [
      program(
        ...[table, 'BEGIN DEFERRED', 'SELECT * FROM t', 'B: SAVEPOINT first', `B: ${insert}`],
        ...['B: ROLLBACK TO first', 'B: RELEASE first', insert],
      ),
    ],
  },
  {
    id: 'repeated-reads',
    paths: apiAndHrana,
    subject: 'the first write of a deferred transaction, after others have committed since its first read',
    here: 'fails only if they have changed [what it has read](hrana.md#transactions). SQLite always fails with `SQLITE_BUSY_SNAPSHOT`',
    treat: treatments.repeatReads,
    examples: [
      program(table, 'BEGIN DEFERRED', 'SELECT * FROM t WHERE a = 2', `B: ${insert}`, 'DELETE FROM t', 'COMMIT'),
    ],
  },
  {
    id: 'transaction-size',
    paths: adapterFilePaths,
    subject: 'a transaction',
    here: 'can change [up to 64 GiB](large-tables.md)',
    calls: [
      (Connection, file) => {
        writeFileSync(`${file}-quorate.json`, JSON.stringify({ 'max-transaction-bytes': '1MiB' }));
        const fill = 'CREATE TABLE large (a); INSERT INTO large VALUES (zeroblob(1 << 21))';
        return connected((db) => void db.exec(fill))(Connection, file);
      },
    ],
  },
  {
    id: 'long-statement-on-replica',
    paths: ['adapter-replica'],
    subject:
      'on a replica, a statement that the primary runs for longer than `timeout`, but at least 5 s, plus a second',
    here: 'ends with `COMMIT_IN_DOUBT`: it may still be committed',
    exists: endsInDoubt,
  },
];

/** Without its fast path, a transaction begins on the writer of the node, as it does while others write. */
async function refusesLateFirstFunction({ path }: Site): Promise<boolean> {
  await using sites = new Sites('program-writer');
  const connection = await (await sites.site(path)).connect(0);
  const call = { kind: 'write', on: 0, sql: 'INSERT INTO t VALUES (label(1))' } as const;
  await connection.take({ kind: 'write', on: 0, sql: table });
  await connection.take({ kind: 'begin', on: 0, mode: 'IMMEDIATE' });
  await connection.take({ kind: 'define', on: 0, name: 'label' });
  const during = await connection.take(call);
  await connection.take({ kind: 'commit', on: 0 });
  const afterwards = await connection.take(call);
  await connection.close();
  return /in writes, because/.test(String(during.message)) && afterwards.code === undefined;
}

/** In SQLite, the statement only reads, so the other connection gets the lock and the second write fails. */
async function takesLockWithoutChanges(site: Site): Promise<boolean> {
  const one = await site.connect(0);
  const other = await site.connect(1);
  await one.take({ kind: 'write', on: 0, sql: table });
  await one.take({ kind: 'begin', on: 0, mode: 'DEFERRED' });
  await one.take({ kind: 'write', on: 0, sql: 'DROP TABLE IF EXISTS missing' });
  await other.take({ kind: 'begin', on: 1, mode: 'DEFERRED' });
  const competing = other.take({ kind: 'write', on: 1, sql: 'INSERT INTO t VALUES (2)' });
  const { code } = await one.take({ kind: 'write', on: 0, sql: insert });
  await one.close();
  await competing;
  await other.close();
  return code === undefined;
}

/** The statement would run for many minutes, so the site is of no use afterwards. */
async function endsInDoubt(site: Site): Promise<boolean> {
  const connection = await site.connect(1);
  const count = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1e10) SELECT count(*) FROM n';
  const { code } = await connection.take({ kind: 'write', on: 1, sql: `CREATE TABLE t AS ${count}` });
  await connection.close();
  return code === 'COMMIT_IN_DOUBT';
}

const ofStatements: readonly AllowedDifference[] = [
  {
    id: 'or-fail',
    paths: replicated,
    subject: 'a statement with `OR FAIL` that fails',
    here: 'keeps none of its rows, like `OR ABORT`',
    treat: treatments.failAsAbort,
    examples: [program(table, 'INSERT OR FAIL INTO t VALUES (1), (1)')],
  },
  {
    id: 'update-order',
    paths: replicated,
    subject:
      'an `UPDATE` inside a trigger, or one that calls `random()`, `randomblob()`, `changes()` or `total_changes()`',
    here: 'can change its rows [in another order](sql-differences.md#the-order-of-an-update)',
    examples: [
      program(
        'CREATE TABLE item (id INTEGER PRIMARY KEY, position UNIQUE, rank UNIQUE)',
        'INSERT INTO item VALUES (1, 3, 2), (2, 2, 1)',
        table,
        'CREATE TRIGGER move AFTER INSERT ON t BEGIN UPDATE OR IGNORE item SET position = position - 1 WHERE rank > 0; END',
        insert,
      ),
      program(
        'CREATE TABLE item (id INTEGER PRIMARY KEY, position UNIQUE, rank UNIQUE)',
        'INSERT INTO item VALUES (1, 3, 2), (2, 2, 1)',
        'UPDATE OR IGNORE item SET position = position - 1 WHERE rank > 0 AND random() IS NOT NULL',
      ),
    ],
  },
  {
    id: 'missed-foreign-key',
    paths: replicated,
    subject: 'an insert whose new row has no parent',
    here: 'can fail where SQLite alone misses the violation: with a `SET NULL` that leads back to the same table, or keys of different types. It can succeed if the row is the missing parent of another, as in SQLite on a table with a trigger',
    examples: [
      program(
        'CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, parent REFERENCES t ON DELETE SET NULL)',
        ...['INSERT INTO t VALUES (1, 1, NULL)', 'REPLACE INTO t VALUES (2, 1, 9)'],
      ),
      program(
        'CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER UNIQUE, parent REFERENCES t (a) ON UPDATE SET NULL)',
        'REPLACE INTO t VALUES (1, 1, 2) ON CONFLICT (id) DO UPDATE SET a = 4',
        'INSERT INTO t VALUES (2, 2, 9)',
      ),
    ],
  },
  {
    id: 'temp-tables',
    paths: replicated,
    subject: '`TEMP` tables',
    here: 'can be created only in a transaction, and last until it ends. Drop one that has the name of an ordinary table before the commit',
    examples: [program('CREATE TEMP TABLE t (a)', insert)],
  },
  {
    id: 'double-quoted-strings',
    paths: apiAndHrana,
    subject: 'a name in double quotes that matches no column',
    here: 'is a string, as in libSQL. better-sqlite3, `node:sqlite` and their replacements refuse it',
    treat: treatments.omitUnknownQuotedNames,
    examples: [program('SELECT "person" AS a')],
  },
  {
    id: 'attach',
    paths: replicated,
    subject: '`ATTACH`',
    here: 'is refused',
    examples: [program("ATTACH ':memory:' AS other")],
  },
  {
    id: 'limit-on-views',
    paths: allPaths,
    subject: '`DELETE` and `UPDATE` with `LIMIT`',
    here: 'work for tables, but not for views',
    examples: [
      program(
        ...[table, 'CREATE VIEW v AS SELECT a FROM t'],
        'CREATE TRIGGER d INSTEAD OF DELETE ON v BEGIN DELETE FROM t WHERE a = old.a; END',
        'DELETE FROM v LIMIT 1',
      ),
    ],
  },
  {
    id: 'vacuum-into',
    paths: apiAndHrana,
    subject: '`VACUUM INTO`, `PRAGMA query_only = ON`',
    here: 'are refused',
    examples: [program("VACUUM INTO ':memory:'"), program('PRAGMA query_only = ON', { kind: 'reopen', on: 0 })],
  },
  {
    id: 'refused-pragmas',
    paths: replicated,
    subject:
      'the pragmas `recursive_triggers`, `case_sensitive_like`, `ignore_check_constraints`, `secure_delete`, `writable_schema`, `reverse_unordered_selects`, `encoding` and `hard_heap_limit`',
    here: 'are refused, except with their default value',
    examples: [
      'recursive_triggers',
      'case_sensitive_like',
      'ignore_check_constraints',
      'secure_delete',
      'writable_schema',
      'reverse_unordered_selects',
    ].map((name) => program(`PRAGMA ${name} = ON`)),
  },
  {
    id: 'unknown-pragmas',
    paths: replicated,
    subject: 'a pragma that SQLite does not know',
    here: 'is refused instead of ignored',
    examples: [program('PRAGMA unknown = 1')],
  },
  {
    id: 'schema-version',
    paths: replicated,
    subject: '`PRAGMA schema_version`',
    here: 'has another value, and cannot be set',
    examples: [program({ kind: 'get', on: 0, sql: 'PRAGMA schema_version' }), program('PRAGMA schema_version = 7')],
  },
  {
    id: 'storage-pragmas',
    paths: replicated,
    subject: '`journal_mode`, `synchronous`, `page_size`, `cache_size` and other pragmas for speed',
    here: 'do not change how the file is stored; the log makes each write durable',
    examples: [program('PRAGMA synchronous = EXTRA', { kind: 'get', on: 0, sql: 'PRAGMA synchronous' })],
  },
];

const lastRowid = 'SELECT last_insert_rowid()';

const ofCounters: readonly AllowedDifference[] = [
  {
    id: 'counters-after-failure',
    paths: replicated,
    subject: 'a statement that fails after it has changed rows',
    here: 'leaves `last_insert_rowid()` and `total_changes()` as they were',
    treat: treatments.keepRowidAfterFailure,
    examples: [program(table, 'BEGIN IMMEDIATE', 'INSERT INTO t VALUES (1), (1)', lastRowid)],
  },
  {
    id: 'counters-of-virtual-tables',
    paths: replicated,
    subject: 'what full-text and R-Tree tables write internally',
    here: 'counts differently in `total_changes()`, and never sets `changes()` or `last_insert_rowid()`',
    examples: [
      program(
        ...['CREATE VIRTUAL TABLE t USING fts5 (a)', 'B: BEGIN IMMEDIATE', `B: ${insert}`],
        'B: SELECT total_changes()',
      ),
    ],
  },
  {
    id: 'total-changes-in-schema',
    paths: replicated,
    subject:
      '`total_changes()` in `CREATE TABLE … AS`, in the schema of a `TEMP` object, or in a trigger that `DROP TABLE` fires',
    here: 'is refused',
    examples: [program(table, insert, 'B: CREATE TABLE total AS SELECT total_changes()')],
  },
];

const ofBetterSqlite3: readonly AllowedDifference[] = [
  {
    id: 'functions-in-schema',
    paths: adapterFilePaths,
    subject: '`function()` in the definition of a table or index',
    here: 'is refused, because replicas do not have it. So are writes to a table whose index or generated column calls a built-in function that the connection has replaced',
    examples: [
      program(define('upper'), table, 'CREATE INDEX by_upper ON t (upper(a))'),
      program(table, 'CREATE INDEX by_upper ON t (upper(a))', define('upper'), insert),
    ],
  },
  {
    id: 'functions-on-another-writer',
    paths: remoteAdapterPaths,
    subject:
      '`function()` and `aggregate()` in a statement that writes, or after `BEGIN IMMEDIATE` or the first write of a transaction',
    here: 'are refused if the writer is in another process or on another machine',
    treat: treatments.refuseProgramFunctions,
    examples: [
      program(define('label'), table, 'INSERT INTO t VALUES (label(1))'),
      program(define('upper'), table, 'BEGIN IMMEDIATE', insert, 'SELECT upper(a) FROM t'),
    ],
  },
  {
    id: 'first-function-in-transaction',
    paths: ['adapter', 'node-sqlite'],
    subject:
      "a connection's first `function()` or `aggregate()`, if defined after `BEGIN IMMEDIATE` or the first write of a transaction",
    here: 'can be refused until that transaction ends, if others were writing when it began. Define functions before the transaction',
    treat: treatments.omitLateFirstFunction,
    exists: refusesLateFirstFunction,
  },
  {
    id: 'reserved-function-names',
    paths: adapterFilePaths,
    subject:
      'a function named `typeof`, `octet_length`, `iif`, `changes`, `total_changes` or `last_insert_rowid`, and an aggregate with the name of a built-in function',
    here: 'are refused in a statement that writes, and after the first write of a transaction: replication needs those of SQLite',
    treat: treatments.refuseBuiltInAggregate,
    examples: [program(define('max'), table, 'INSERT INTO t SELECT max(a) FROM t')],
  },
  {
    id: 'data-version',
    paths: adapterFilePaths,
    subject: '`PRAGMA data_version`',
    here: 'also changes with the writes of its own connection',
    calls: [connected((db) => dataVersion(db) === dataVersion(db.exec('CREATE TABLE own (a)')))],
  },
  {
    id: 'settings-as-tables',
    paths: adapterFilePaths,
    subject: 'the tables `pragma_query_only`, `pragma_busy_timeout`, `pragma_journal_mode` and `pragma_database_list`',
    here: 'do not show what the pragmas have set, or the name of the file',
    calls: [connected((db) => db.exec('PRAGMA query_only = ON').prepare('SELECT * FROM pragma_query_only').get())],
  },
  {
    id: 'copy-under-query-only',
    paths: adapterFilePaths,
    subject: '`VACUUM INTO` after `PRAGMA query_only = ON`',
    here: 'makes the copy',
    calls: [
      connected((db, file) =>
        Promise.try(() => db.exec(`PRAGMA query_only = ON; VACUUM INTO '${file}.copy'`).open).catch(String),
      ),
    ],
  },
  {
    id: 'undefined-timeout',
    paths: adapterPaths,
    subject: '`new Database(file, { timeout: undefined })`',
    here: 'uses the default instead of throwing',
    calls: [
      (Connection, file) => Promise.try(() => new Connection(file, { timeout: undefined }).close().open).catch(String),
    ],
  },
  {
    id: 'extensions',
    paths: adapterPaths,
    subject: '`loadExtension()`, `table()`',
    here: 'are refused',
    calls: [
      connected((db) => void (db.table as (...args: unknown[]) => unknown)('none', { columns: ['a'], *rows() {} })),
    ],
  },
  {
    id: 'backup-progress',
    paths: adapterFilePaths,
    subject: '`db.backup(file, { progress })`',
    here: 'calls `progress` once',
    calls: [
      connected(async (db, file) => {
        let calls = 0;
        db.exec('CREATE TABLE pages AS SELECT zeroblob(100000)');
        await db.backup(`${file}.copy`, { progress: () => Math.min(++calls, 1) });
        return calls;
      }),
    ],
  },
  {
    id: 'copies-of-committed-content',
    paths: adapterFilePaths,
    subject: '`serialize()` after the first write of a transaction',
    here: 'is refused',
    calls: [
      connected((db) =>
        db.exec("BEGIN; CREATE TABLE t AS SELECT 'uncommitted' AS a").serialize().includes('uncommitted'),
      ),
    ],
  },
  {
    id: 'like-in-definitions',
    paths: adapterPaths,
    subject: '`LIKE` and `GLOB` in a view, trigger, index, generated column or `CHECK`',
    here: 'read a blob as a text. In statements they match no blobs, as in better-sqlite3, and may evaluate an operand twice',
    calls: [connected((db) => db.exec("CREATE VIEW v AS SELECT x'61' LIKE 'a'").prepare('SELECT * FROM v').get())],
  },
  {
    id: 'stat4',
    paths: adapterPaths,
    subject: '`ANALYZE`',
    here: 'creates no `sqlite_stat4`, so a query can get another plan',
    calls: [connected((db) => db.exec(`${table}; ANALYZE`).prepare('SELECT * FROM sqlite_stat4').all())],
  },
  {
    id: 'origin-in-schema-table',
    paths: adapterFilePaths,
    subject: '`columns()` of a query of `sqlite_schema`',
    here: 'has no origin for the column `type`',
    examples: [program('SELECT type FROM sqlite_schema')],
  },
  {
    id: 'verbose',
    paths: adapterPaths,
    subject: 'the option `verbose`',
    here: 'gets whole values, and the statements of `exec()` without the comments and semicolons around them',
    calls: [
      (Connection, file) => {
        const logged: unknown[] = [];
        const db = new Connection(file, { verbose: (sql) => logged.push(sql) });
        db.exec('/* first */ SELECT 1;').close();
        return logged;
      },
    ],
  },
  {
    id: 'descriptor',
    paths: adapterFilePaths,
    subject: '`new Database(descriptor)`',
    here: 'is refused',
    calls: [
      (Connection, file) => {
        const descriptor = openSync(file, 'w+');
        const journalFd = openSync(`${file}-journal`, 'w+');
        try {
          new Connection(descriptor as never, { journalFd } as never).close();
        } finally {
          closeSync(descriptor);
          closeSync(journalFd);
        }
      },
    ],
  },
];

export const allowedDifferences: readonly AllowedDifference[] = [
  ...ofInterfaces,
  ...ofConnections,
  ...ofTransactions,
  ...ofStatements,
  ...ofCounters,
  ...ofBetterSqlite3,
];
