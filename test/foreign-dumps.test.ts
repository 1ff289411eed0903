/** Dumps of other SQLite tools. Those of Python and sqlite3 are real; the others are written here in the order that these tools use. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, before, describe, test } from 'node:test';
import { type LoggedInCommands, loggedIn } from './command-line.ts';
import { adminPassword, ServerFixture, type ServerProcess } from './server-process.ts';

/** By name, `item` comes before its parent, and `sqlite_sequence` before the only table with AUTOINCREMENT. */
const tables = `
  CREATE TABLE item (id INTEGER PRIMARY KEY, user INTEGER REFERENCES user (id) ON DELETE CASCADE, text TEXT);
  CREATE TABLE user (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT);
  CREATE INDEX item_user ON item (user);
  CREATE TABLE log (text);
  CREATE TRIGGER logged AFTER INSERT ON item BEGIN INSERT INTO log VALUES (new.text); END;
  INSERT INTO user VALUES (1, 'Ada'), (9, 'gone');
  DELETE FROM user WHERE id = 9;
  INSERT INTO item VALUES (5, 1, 'green tea'), (7, 1, 'it''s;' || char(10) || 'coffee');
  ANALYZE;`;

const virtualTables = `
  CREATE VIRTUAL TABLE five USING fts5(text);
  CREATE VIRTUAL TABLE four USING fts4(text);
  CREATE VIRTUAL TABLE external USING fts5(text, content='item', content_rowid='id');
  CREATE VIRTUAL TABLE bare USING fts5(text, content='');
  CREATE VIRTUAL TABLE all_words USING fts5vocab(five, 'row');
  CREATE VIRTUAL TABLE box USING rtree(id, x0, x1);
  INSERT INTO box VALUES (5, 1, 2);`;

const textTables = ['five', 'four', 'external', 'bare'];

interface SchemaRow {
  readonly type: string;
  readonly name: string;
  readonly sql: string;
}

/** The parts of a SQLite file, from which a test composes a dump. */
class Source {
  readonly file: string;
  /** Sorted by name, with shadow tables but without SQLite's own. */
  readonly tables: readonly SchemaRow[];
  /** Statements for indexes and triggers. */
  readonly others: readonly string[];

  constructor(file: string, hasVirtualTables: boolean) {
    this.file = file;
    using db = new DatabaseSync(file);
    db.exec(tables);
    if (hasVirtualTables) {
      db.exec(virtualTables);
      db.exec(textTables.map((name) => `INSERT INTO ${name} (rowid, text) SELECT id, text FROM item;`).join(''));
    }
    const select = "SELECT type, name, sql FROM sqlite_schema WHERE name NOT LIKE 'sqlite%' ORDER BY name";
    const rows = db.prepare(select).all() as unknown as SchemaRow[];
    this.tables = rows.filter(({ type }) => type === 'table');
    this.others = rows.filter(({ type }) => type !== 'table').map(({ sql }) => sql);
  }

  inserts(table: string): string[] {
    using db = new DatabaseSync(this.file);
    const columns = db.prepare('SELECT name FROM pragma_table_info(?)').all(table);
    const names = columns.map(({ name }) => `"${name}"`);
    const values = names.map((name) => `quote(${name})`).join(" || ',' || ");
    const rows = db.prepare(`SELECT ${values} AS line FROM "${table}"`).all();
    return rows.map(({ line }) => `INSERT INTO "${table}" (${names}) VALUES (${line})`);
  }
}

const script = (...statements: readonly string[]) => statements.map((sql) => `${sql};\n`).join('');
const ifNotExists = (sql: string) => sql.replace('TABLE', 'TABLE IF NOT EXISTS');
const sequence = ['DELETE FROM sqlite_sequence', "INSERT INTO sqlite_sequence VALUES ('user', 9)"];

/** As Python has written it before it used `writable_schema`. */
function earlierPython(source: Source): string {
  const content = source.tables.flatMap(({ name, sql }) => [
    ...(name === 'user' ? sequence : []),
    sql,
    ...source.inserts(name),
  ]);
  return script('BEGIN TRANSACTION', ...content, ...source.others, 'COMMIT');
}

function dbBrowser(source: Source): string {
  const schema = source.tables.map(({ sql }) => ifNotExists(sql));
  const rows = source.tables.flatMap(({ name }) => source.inserts(name));
  return script('BEGIN TRANSACTION', ...schema, ...rows, ...source.others, 'COMMIT');
}

function sqliteStudio(source: Source): string {
  const content = source.tables.flatMap(({ name, sql }) => [
    `\n-- Table: ${name}\nDROP TABLE IF EXISTS ${name}`,
    ifNotExists(sql),
    ...source.inserts(name),
  ]);
  const end = ['COMMIT TRANSACTION', 'PRAGMA foreign_keys = on'];
  return script('PRAGMA foreign_keys = off', 'BEGIN TRANSACTION', ...content, ...source.others, ...end);
}

function d1(source: Source): string {
  const content = source.tables.flatMap(({ name, sql }) => [sql, ...source.inserts(name)]);
  return script('PRAGMA defer_foreign_keys=TRUE', ...content, ...sequence, ...source.others);
}

/** Definitions and rows that were exported separately, as with DBeaver, without a transaction. */
function separateExports(source: Source): string {
  const schema = [...source.tables.map(({ sql }) => sql), 'CREATE TABLE sqlite_sequence(name,seq)'];
  const rows = source.tables.flatMap(({ name }) => source.inserts(name));
  return script(...schema, ...rows, ...sequence, ...source.others);
}

const lacks = (program: string) => spawnSync(program, ['--version']).status !== 0 && `there is no ${program}`;
const outputOf = (program: string, ...args: string[]) => spawnSync(program, args, { encoding: 'utf8' }).stdout;
const iterdump = "import sqlite3, sys; print('\\n'.join(sqlite3.connect(sys.argv[1]).iterdump()))";

describe('dumps of other tools', () => {
  const fixture = new ServerFixture({ after });
  const plain = new Source(path.join(fixture.root, 'plain.db'), false);
  const full = new Source(path.join(fixture.root, 'full.db'), true);
  let server: ServerProcess;
  let run: LoggedInCommands['run'];
  let count = 0;

  before(async () => {
    server = await fixture.start('server', '--port=0');
    ({ run } = await loggedIn(fixture.root, server.port, adminPassword));
  });

  /** Loads a script into a new database, after some statements. */
  async function load(command: 'shell' | 'query', input: string, ...earlier: string[]) {
    count += 1;
    const name = `loaded-${count}`;
    await (await server.client()).createDatabase({ database: name, role: '', replication: undefined, acks: undefined });
    for (const sql of earlier) {
      await server.execute(name, sql);
    }
    const result = await run(command === 'shell' ? [command, name] : [command, name, '-'], { input });
    return { ...result, name, rows: async (sql: string) => (await server.query(name, sql)).flat() };
  }

  async function assertLoads(command: 'shell' | 'query', source: Source, dump: string): Promise<void> {
    const { exitCode, stderr, name, rows } = await load(command, dump);
    assert.deepEqual([exitCode, stderr], [0, '']);
    assert.deepEqual(await rows('SELECT text FROM log'), ['green tea', "it's;\ncoffee"], 'no trigger has run');
    assert.deepEqual(await rows('SELECT * FROM sqlite_sequence'), ['user', dump.includes('sqlite_seq') ? 9n : 1n]);
    for (const table of source === full ? textTables : []) {
      await server.execute(name, `INSERT INTO ${table} (rowid, text) VALUES (8, 'black tea')`);
      assert.deepEqual(await rows(`SELECT rowid FROM ${table} WHERE ${table} MATCH 'tea'`), [5n, 8n], table);
    }
    assert.deepEqual(source === full ? await rows('SELECT id FROM box') : [5n], [5n]);
    await server.execute(name, 'DELETE FROM user');
    assert.deepEqual(await rows('SELECT * FROM item'), []);
  }

  test('a dump of Python loads, with and without full-text tables', { skip: lacks('python3') }, async () => {
    await assertLoads('shell', plain, outputOf('python3', '-c', iterdump, plain.file));
    await assertLoads('query', full, outputOf('python3', '-c', iterdump, full.file));
  });

  test('a dump of sqlite3 loads with all kinds of virtual tables', { skip: lacks('sqlite3') }, async () => {
    await assertLoads('shell', full, outputOf('sqlite3', full.file, '.dump'));
  });

  test('dumps load that have the rows of virtual tables twice', async () => {
    await assertLoads('shell', full, earlierPython(full));
    await assertLoads('query', full, dbBrowser(full));
    await assertLoads('shell', full, sqliteStudio(full));
  });

  test('a full-text index that a dump has only in part is built again', async () => {
    const withoutSegments = earlierPython(full).replaceAll(/^INSERT INTO "five_data" .* VALUES \(\d{3,},.*\n/gm, '');
    assert.notEqual(withoutSegments, earlierPython(full));
    await assertLoads('query', full, withoutSegments);
  });

  test('dumps without a transaction load with query, which the error of the shell names', async () => {
    await assertLoads('query', full, separateExports(full));
    assert.match(
      (await load('shell', separateExports(plain))).stderr,
      /sqlite_sequence.*quorate query DATABASE - < FILE/s,
    );
  });

  test('a dump of D1 with a child before its parent loads whole or not at all', async () => {
    for (const command of ['shell', 'query'] as const) {
      await assertLoads(command, plain, d1(plain));
      const { exitCode, rows } = await load(command, `${d1(plain)}INSERT INT`);
      assert.notEqual(exitCode, 0);
      assert.deepEqual(await rows("SELECT name FROM sqlite_schema WHERE name = 'item'"), []);
    }
  });

  test('a dump that cannot be loaded stores nothing, and its error says what to use', async () => {
    const orphan = dbBrowser(plain).replace("(5,1,'green", "(5,2,'green");
    const broken = dbBrowser(full).replace('CREATE VIRTUAL TABLE IF NOT EXISTS', 'CREATE TABLE IF NOT EXISTSAL TABLE');
    const continued = earlierPython(full).replace('COMMIT;', "INSERT INTO five VALUES ('more');\nCOMMIT;");
    for (const [dump, error] of [
      [orphan, /row 5 of item has no parent in user.*PRAGMA foreign_keys=OFF/s],
      [broken, /line 2: .*syntax error.*quorate database import/s],
      [continued, /cannot follow the rows of the shadow tables.*after the COMMIT/s],
    ] as const) {
      const { stderr, rows } = await load('query', dump);
      assert.match(stderr, error);
      assert.deepEqual(await rows("SELECT name FROM sqlite_schema WHERE name = 'item'"), []);
    }
    const occupied = await load('shell', earlierPython(full), 'CREATE TABLE other (a)');
    assert.match(occupied.stderr, /load it into an empty database/);
  });

  test('scripts that only resemble dumps behave as in SQLite', async () => {
    const words = "CREATE VIRTUAL TABLE docs USING fts5(body); INSERT INTO docs VALUES ('hello');";
    const clash = `${words} CREATE TABLE docs_content (id INTEGER PRIMARY KEY, html); INSERT INTO docs_content VALUES (9, 'x');`;
    assert.match((await load('query', clash)).stderr, /already exists/);
    const family = (clause: string) =>
      `CREATE TABLE p (id INTEGER PRIMARY KEY ${clause}); CREATE TABLE c (p REFERENCES p ON DELETE CASCADE);`;
    const orphan = `BEGIN; PRAGMA foreign_keys=OFF; ${family('')} INSERT INTO c VALUES (7); COMMIT;`;
    assert.match((await load('shell', orphan)).stderr, /FOREIGN KEY/);
    const filled = `CREATE TABLE filler (a); ${'INSERT INTO filler VALUES (1);\n'.repeat(1_001)}
      INSERT INTO p VALUES (1); INSERT INTO c VALUES (1);`;
    for (const [clause, last] of [
      ['ON CONFLICT REPLACE', 'INSERT INTO p VALUES (1);'],
      ['', 'DROP TABLE IF EXISTS main.p;'],
    ] as const) {
      const { stderr, rows } = await load('shell', `BEGIN; ${family(clause)} ${filled} ${last} COMMIT;`);
      assert.deepEqual([stderr, await rows('SELECT * FROM c')], ['', []]);
    }
  });

  test('actions of foreign keys run in a script that begins like a dump', async () => {
    const { stderr, rows } = await load('shell', dbBrowser(plain).replace('COMMIT;', 'DELETE FROM user;\nCOMMIT;'));
    assert.equal(stderr, '');
    assert.deepEqual(await rows('SELECT * FROM item'), []);
  });
});
