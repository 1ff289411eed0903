/** Random scripts with transactions, savepoints, triggers, comments and strings, and what SQLite makes of their beginnings. */
import { DatabaseSync } from 'node:sqlite';
import { RandomSource } from '../random-source.ts';

/** Replaces what an earlier script has left. */
export const setup = [
  'DROP TABLE IF EXISTS t',
  'DROP TABLE IF EXISTS log',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, text)',
  'CREATE TABLE log (id)',
  "INSERT INTO t VALUES (1, 'a'), (12, 'b'), (123, 'c')",
];

/** One value that changes with every effect of a script. */
export const contentSql = `SELECT json_array(
  (SELECT json_group_array(json_array(id, text)) FROM t),
  (SELECT json_group_array(id) FROM log),
  (SELECT json_group_array(name) FROM sqlite_schema WHERE type = 'trigger' AND name GLOB 'g*')) AS content`;

const separators = [';\n', ';\n', '; ', ';\r\n', '; -- COMMIT;\n', ';\n/* ROLLBACK;\n END; */\n'];

/** The same seed gives the same script. SQLite runs all of it without an error. */
export function randomScript(seed: number): string {
  const random = new RandomSource(seed);
  const pick = <Item>(items: readonly Item[]) => random.pick(items);
  let count = 1_000;
  const change = () => {
    count += 1;
    return pick([
      `INSERT INTO t VALUES (${count}, 'ü;\nCOMMIT; -- it''s')`,
      `INSERT INTO t VALUES (${count}, 'x')`,
      'DELETE FROM t /*\n some */ WHERE id = 123',
      `UPDATE t SET text = ${count} -- one;\n  WHERE id = 12`,
      `CREATE TRIGGER g${count} AFTER DELETE ON t BEGIN\n  INSERT INTO log VALUES (CASE WHEN 1 THEN old.id END);\nEND`,
    ]);
  };
  const savepoint = (depth: number): string[] => {
    const name = pick(['a', 'ab', '"ab"']);
    const undo = pick([[], [`ROLLBACK TO ${name}`], [`ROLLBACK TRANSACTION TO SAVEPOINT ${name}`, change()]]);
    return [`SAVEPOINT ${name}`, ...body(depth + 1), ...undo, `RELEASE ${name}`];
  };
  const body = (depth: number): string[] => [change(), ...(depth < 2 && random.chance(0.5) ? savepoint(depth) : [])];
  const transaction = () => [
    pick(['BEGIN', 'BEGIN TRANSACTION', 'begin immediate', 'BEGIN DEFERRED TRANSACTION mine']),
    ...body(1),
    ...pick([[], [], ['SAVEPOINT left_open', change()]]),
    pick(['COMMIT', 'COMMIT', 'END TRANSACTION', 'COMMIT TRANSACTION mine', 'ROLLBACK']),
  ];
  const block = () => pick([() => [change()], () => savepoint(0), transaction, transaction])();
  return [...block(), ...block()].map((sql) => sql + pick(separators)).join('');
}

/** Beginnings of a script: all of it, some that end anywhere, and some that end after a semicolon or where a comment begins. */
export function randomCuts(script: string, seed: number, count: number): Uint8Array[] {
  const random = new RandomSource(seed);
  const bytes = Buffer.from(script);
  const edges = [...bytes.toString('latin1').matchAll(/;|\/\*|FROM t/g)].map(
    ({ index, 0: text }) => index + text.length,
  );
  const ends = Array.from({ length: count }, (_, i) =>
    i % 2 === 0 ? random.int(0, bytes.length) : random.pick(edges),
  );
  return [bytes.length, ...ends].map((end) => bytes.subarray(0, end));
}

export interface Effect {
  readonly content: unknown;
  /** False after an error, and if a transaction is left open. */
  readonly isComplete: boolean;
}

/** What `sqlite3 -bail` leaves: it stops at the first error, and rolls back an open transaction. */
export function effectInSqlite(script: string): Effect {
  using db = new DatabaseSync(':memory:');
  db.exec(setup.join(';'));
  let isComplete = true;
  try {
    db.exec(script);
  } catch {
    isComplete = false;
  }
  if (db.isTransaction) {
    isComplete = false;
    db.exec('ROLLBACK');
  }
  return { content: db.prepare(contentSql).get()?.['content'], isComplete };
}
