/** A small schema, and random statements for it. Keys come from few values, so that statements conflict. */
import type { RandomSource } from '../random-source.ts';
import type { SqlStep, Value } from './program.ts';

export type Statement = Omit<SqlStep, 'on'>;

/** The largest rowid is not among them: SQLite chooses random ones after it. */
const unusualIds: readonly Value[] = [0n, -1n, 2n ** 31n, 2n ** 53n + 1n, 2n ** 62n, -(2n ** 63n), '3', 2, 1.5, 'x'];

const values: readonly Value[] = [
  ...[null, 0, 1, -7, 0.1, -2.5, 1e21, 5e-324, 2 ** 31, 2 ** 53 - 1, 2 ** 53, Number.MAX_VALUE],
  ...[-0, Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY],
  ...[0n, 42n, 2n ** 53n + 1n, 2n ** 63n - 1n, -(2n ** 63n)],
  ...['', 'text', '12', 'Ünï 😀', 'a\0b', "it's", Buffer.alloc(0), Buffer.from([0, 255, 7])],
];

const literals = ['9e999', '-9e999', '-0.0', '1.0', '9223372036854775807', '9223372036854775808', "x''", 'NULL'];

const write = (sql: string, ...args: Value[]): Statement => ({ kind: 'write', sql, args });
const all = (sql: string, ...args: Value[]): Statement => ({ kind: 'all', sql, args });
const get = (sql: string, ...args: Value[]): Statement => ({ kind: 'get', sql, args });

export class RandomStatements {
  readonly #random: RandomSource;
  /** Only some programs have unusual ids, because all later rowids follow the largest one. */
  readonly #unusualShare: number;

  constructor(random: RandomSource) {
    this.#random = random;
    this.#unusualShare = random.pick([0, 0, 0.15]);
  }

  #either(...texts: string[]): string {
    return this.#random.pick(texts);
  }

  #one(...choices: (() => Statement)[]): Statement {
    return this.#random.pick(choices)();
  }

  #id(): Value {
    return this.#random.chance(this.#unusualShare) ? this.#random.pick(unusualIds) : BigInt(this.#random.int(1, 5));
  }

  #newId(): Value {
    return this.#random.chance(0.5) ? null : this.#id();
  }

  #name(): string {
    return this.#either('ada', 'bob', 'cy', 'dee', 'Éva', 'flo', 'gus');
  }

  #amount(): Value {
    return this.#random.pick([1, 2n, 5n, 8, 13n, -3n, 40n]);
  }

  #value(): Value {
    return this.#random.pick(values);
  }

  #conflict(): string {
    return this.#either('', '', '', '', ' OR IGNORE', ' OR REPLACE', ' OR REPLACE', ' OR FAIL', ' OR ROLLBACK');
  }

  schema(): Statement[] {
    const action = `ON DELETE ${this.#either('CASCADE', 'SET NULL', 'NO ACTION')}${this.#either('', ' ON UPDATE CASCADE')}`;
    const deferred = this.#either('', ' DEFERRABLE INITIALLY DEFERRED', ' DEFERRABLE INITIALLY DEFERRED');
    const key = `INTEGER PRIMARY KEY${this.#either('', ' AUTOINCREMENT')}`;
    return [
      'CREATE TABLE owner (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, score INTEGER DEFAULT 0)',
      `CREATE TABLE item (id ${key}, owner_id INTEGER REFERENCES owner (id) ${action}${deferred}, code TEXT UNIQUE, amount INTEGER CHECK (amount <> 13), value)`,
      `CREATE TABLE setting (name TEXT PRIMARY KEY, value ${this.#either('ANY', 'REAL', 'INTEGER', 'BLOB')})${this.#either('', ' WITHOUT ROWID', ' STRICT')}`,
      'CREATE TABLE log (id INTEGER PRIMARY KEY, what, detail)',
      'CREATE TABLE last_seen (id INTEGER PRIMARY KEY, what, seen_id DEFAULT (last_insert_rowid()), seen_changes DEFAULT (changes()))',
      'CREATE VIEW last_change AS SELECT last_insert_rowid() AS seen_id, changes() AS seen_changes',
      'CREATE TRIGGER last_logged AFTER INSERT ON last_seen WHEN new.what = 1 BEGIN INSERT INTO log (what, detail) VALUES (changes(), last_insert_rowid()); END',
      "INSERT INTO owner (name) VALUES ('ada'), ('bob'), ('cy')",
      "INSERT INTO item (owner_id, code, amount) VALUES (1, 'ada', 1), (1, 'bob', 2), (2, 'cy', 3)",
      ...(this.#random.chance(0.5) ? [this.#trigger()] : []),
    ].map((sql) => write(sql));
  }

  #trigger(): string {
    const body = this.#either(
      "INSERT INTO log (what) VALUES ('first'), ('second'); INSERT INTO log (what, detail) VALUES (changes(), last_insert_rowid())",
      'UPDATE owner SET score = score + 1; INSERT INTO log (what) VALUES (changes())',
      `SELECT RAISE(${this.#either('ABORT', 'ROLLBACK')}, 'too much') WHERE new.amount > 30`,
    );
    return `CREATE TRIGGER ${this.#random.name('trigger')} AFTER ${this.#either('INSERT', 'UPDATE')} ON item BEGIN ${body}; END`;
  }

  write(): Statement {
    const statement = this.#one(
      () => this.#ownerWrite(),
      () => this.#itemInsert(),
      () => this.#itemChange(),
      () => this.#otherWrite(),
    );
    return { ...statement, bigints: statement.bigints ?? this.#random.chance(0.3) };
  }

  /** An integer that a number cannot hold is only returned as `bigint`. */
  #returning(statement: Statement, smallColumns: string): Statement {
    const { sql } = statement;
    const [head, tail = ''] = sql.split(/(?= ORDER BY)/);
    return this.#one(
      () => statement,
      () => statement,
      () => ({ ...statement, sql: `${head} RETURNING ${smallColumns}${tail}` }),
      () => ({ ...statement, sql: `${head} RETURNING *${tail}`, bigints: true }),
    );
  }

  #ownerWrite(): Statement {
    const insert = 'INTO owner (id, name) VALUES (?, ?)';
    const row = [this.#newId(), this.#name()];
    const statement = this.#one(
      () => write(`INSERT${this.#conflict()} ${insert}`, ...row),
      () => write(`REPLACE ${insert}`, ...row),
      () => write(`INSERT ${insert} ON CONFLICT (name) DO UPDATE SET score = score + 1`, ...row),
      () =>
        write(`INSERT ${insert} ON CONFLICT (id) DO UPDATE SET name = excluded.name ON CONFLICT DO NOTHING`, ...row),
      () => write(`UPDATE${this.#conflict()} owner SET id = ? WHERE id = ?`, this.#id(), this.#id()),
      () => write(`UPDATE${this.#conflict()} owner SET name = ? WHERE id = ?`, this.#name(), this.#id()),
      () => write('DELETE FROM owner WHERE id = ?', this.#id()),
    );
    return this.#returning(statement, 'name, score AS "the score"');
  }

  #itemInsert(): Statement {
    const rows = Array.from({ length: this.#random.pick([1, 1, 3]) }, () => {
      const code = this.#random.chance(0.5) ? null : this.#name();
      return [this.#newId(), this.#id(), code, this.#amount(), this.#value()];
    });
    const insert = `INTO item (id, owner_id, code, amount, value) VALUES ${rows.map(() => '(?, ?, ?, ?, ?)').join(', ')}`;
    const sql = this.#either(
      `INSERT ${insert}`,
      `INSERT${this.#conflict()} ${insert}`,
      `INSERT ${insert} ON CONFLICT DO UPDATE SET owner_id = excluded.owner_id, value = excluded.value`,
    );
    return this.#returning(write(sql, ...rows.flat()), 'code, amount + 1');
  }

  /** A statement with a foreign key that has no parent: a deferred one lets the COMMIT fail. */
  orphan(): Statement {
    return write('INSERT INTO item (owner_id, amount) VALUES (77, 1)');
  }

  /** Makes such a COMMIT possible. */
  adoption(): Statement {
    return write("INSERT OR IGNORE INTO owner (id, name) VALUES (77, 'late')");
  }

  #itemChange(): Statement {
    const limit = `ORDER BY amount${this.#either('', ' DESC')}, id LIMIT ${this.#either('1', '2', '1 OFFSET 1', '0')}`;
    const statement = this.#one(
      () =>
        write(`UPDATE${this.#conflict()} item SET amount = amount + ? WHERE owner_id = ?`, this.#amount(), this.#id()),
      () => write('UPDATE item SET owner_id = ?, value = ? WHERE id = ?', this.#id(), this.#value(), this.#id()),
      () => write(`UPDATE item SET value = ${this.#either(...literals)} WHERE id = ?`, this.#id()),
      () => write('DELETE FROM item WHERE id = ?', this.#id()),
      () => write(`UPDATE item SET value = ? WHERE amount > 0 ${limit}`, this.#value()),
      () => write(`DELETE FROM item ${limit}`),
    );
    // SQLite does not specify the order of the rows of RETURNING, which shows with LIMIT.
    return statement.sql.includes('LIMIT 2') ? statement : this.#returning(statement, 'code, amount');
  }

  #otherWrite(): Statement {
    const row = [this.#name(), this.#value()];
    return this.#one(
      () => write(`INSERT${this.#conflict()} INTO setting VALUES (?, ?)`, ...row),
      () => write('INSERT INTO setting VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value', ...row),
      () => write('INSERT INTO log (id, what, detail) VALUES (?, ?, ?)', this.#newId(), ...row),
      () => write('INSERT INTO log (what, detail) SELECT name, score FROM owner ORDER BY id'),
      () => write(`DELETE FROM ${this.#either('log', 'setting')}`),
    );
  }

  /** Inserts a row whatever the content is. */
  note(): Statement {
    return write('INSERT INTO log (what) VALUES (?)', this.#random.name('note'));
  }

  /** A statement whose result depends on `changes()` and `last_insert_rowid()`. */
  lastChange(): Statement {
    const statement = this.#one(
      () => get('SELECT changes(), last_insert_rowid()'),
      () => all('SELECT * FROM last_change'),
      () => write('INSERT INTO last_seen (what) VALUES (?)', BigInt(this.#random.int(0, 1))),
      () => write('INSERT INTO last_seen (what) VALUES (0), (1), (0)'),
      () => write('INSERT INTO log (what) VALUES (last_insert_rowid()), (last_insert_rowid()), (changes())'),
      () => write('INSERT INTO log (what, detail) SELECT * FROM last_change'),
    );
    return { ...statement, bigints: this.#random.chance(0.5) };
  }

  /** A query by a unique key, which a node answers on its own thread when it is repeated. */
  lookup(): Statement {
    const statement = this.#one(
      () => get('SELECT * FROM item WHERE id = ?', BigInt(this.#random.int(1, 3))),
      () => get('SELECT * FROM owner WHERE name = ?', this.#name()),
      () => all('SELECT score, ? AS given FROM owner WHERE id = ?', this.#value(), this.#id()),
    );
    return { ...statement, bigints: this.#random.chance(0.3) };
  }

  /** A quick query with a loop over the table of a lookup. */
  page({ sql }: Statement): Statement {
    return sql.includes('owner')
      ? all('SELECT name, score FROM owner WHERE id > ? ORDER BY score, id LIMIT 3', 0n)
      : all('SELECT i.id, value, name FROM item i JOIN owner o ON o.id = owner_id ORDER BY i.id DESC LIMIT ?', 3n);
  }

  /** A write that changes every row of the table of a lookup. */
  sweep({ sql }: Statement): Statement {
    return sql.includes('owner')
      ? write('UPDATE owner SET score = score + 1')
      : write('UPDATE item SET value = ?', this.#value());
  }

  read(): Statement {
    const statement = this.#one(
      () => this.lookup(),
      () => all(`SELECT * FROM ${this.#either('owner', 'item', 'setting', 'log')} ORDER BY 1`),
      () =>
        all(
          'SELECT o.name, i.amount AS "a b", typeof(value) FROM owner o JOIN item i ON owner_id = o.id ORDER BY i.id',
        ),
      () => get('SELECT count(*), sum(amount), avg(amount), total(amount) FROM item'),
      () =>
        get(
          `SELECT ?, typeof(?) AS type, ${this.#either(...literals)}, count(*) FROM owner`,
          this.#value(),
          this.#value(),
        ),
      () =>
        all(this.#either('SELECT * FROM extra ORDER BY 1', 'SELECT missing FROM item', 'SELECT json(name) FROM owner')),
      () => all(this.#either('PRAGMA user_version', 'PRAGMA table_info(item)')),
    );
    return { ...statement, bigints: this.#random.chance(0.3) };
  }

  /** Calls a function that the connection may have defined. */
  call(): Statement {
    const scalar = this.#either(
      'label(amount)',
      'exact(amount)',
      'listed(code, 1)',
      'checked(amount)',
      'upper(code)',
      'length(code)',
    );
    const aggregate = this.#either('checked_sum(amount)', 'max(amount)');
    return this.#one(
      () => all(`SELECT ${scalar} AS result FROM item ORDER BY id`),
      () => ({ kind: this.#random.pick(['get', 'all'] as const), sql: `SELECT ${aggregate} AS result FROM item` }),
      () => write(`INSERT INTO log (what) SELECT ${scalar} FROM item ORDER BY id RETURNING what`),
      () => write(`UPDATE item SET value = ${scalar} WHERE id < 4`),
      () => write(`INSERT INTO log (what) SELECT ${aggregate} FROM item`),
    );
  }

  schemaChange(): Statement {
    return write(
      this.#either(
        'CREATE TABLE IF NOT EXISTS extra (id INTEGER PRIMARY KEY, owner_id REFERENCES owner ON DELETE CASCADE)',
        'CREATE TABLE extra AS SELECT id, owner_id FROM item',
        'INSERT INTO extra (owner_id) SELECT id FROM owner ORDER BY id',
        'DROP TABLE IF EXISTS extra',
        `ALTER TABLE ${this.#either('item', 'owner')} ADD COLUMN added DEFAULT 7`,
        `ALTER TABLE ${this.#either('item', 'owner')} DROP COLUMN added`,
        'ALTER TABLE item RENAME COLUMN added TO renamed',
        'CREATE INDEX IF NOT EXISTS by_owner ON item (owner_id)',
        'CREATE UNIQUE INDEX by_name ON owner (lower(name))',
        'DROP INDEX by_owner',
        `PRAGMA user_version = ${this.#random.int(1, 9)}`,
        this.#trigger(),
      ),
    );
  }
}
