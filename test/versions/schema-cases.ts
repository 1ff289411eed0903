/** Schema statements for comparing two versions of SQLite. As a program, it prints what its own SQLite makes of each. */
import { DatabaseSync } from 'node:sqlite';

const columns =
  'id INTEGER PRIMARY KEY, x REAL, n INTEGER NOT NULL, s TEXT, d DECIMAL(10, 2), u, doc JSON, at DATETIME';

export const createTable = `CREATE TABLE t (${columns}, label AS (x || ' kg'), CONSTRAINT positive CHECK (n > 0))`;

/** Its reals need 17 digits. */
const row = `(id, x, n, s, d, u, doc, at)
  VALUES (1, 0.1 + 0.2, 3, 'Ab', 0.1 + 0.2, 0.1 + 0.2, '{"a":0.30000000000000004}', '2026-01-02 03:04:05')`;

/** Expressions that turn a real into text, in each way. */
const converting = [
  "x || ' kg'",
  "'about ' || -d",
  'lower(u)',
  'length(x)',
  'CAST(x AS VARCHAR(30))',
  'hex(CAST("x" AS BLOB))',
  "x NOT LIKE '%4'",
  "n > 0 AND x GLOB '*4'",
  "(n * 0.1) || ''",
  "(n / 7.0 COLLATE NOCASE) || ''",
  "sqrt(n) || ''",
  "coalesce(x, 0) || ''",
  "CASE WHEN n IS NOT DISTINCT FROM 3 THEN x ELSE 'none' END || ''",
  "doc ->> 'a' || ''",
  "concat(json_extract(doc, '$.a'))",
  "printf('%s', x)",
  "printf('%!.20g', x)",
  "json_object('x', x)",
  "json_set('{}', '$.x', x)",
];

/** Expressions that applications use, and that must stay allowed. */
const stable = [
  'lower(s)',
  "s || ' ' || n || id",
  'x * n + d',
  'round(x, 2)',
  "printf('%.2f kg', x)",
  "CAST(x * 100 AS INTEGER) || ' cents'",
  "(x > 0.25) || ''",
  "CASE WHEN x BETWEEN 0.1 AND 0.5 THEN 'light' ELSE 'heavy' END || s",
  "x >= 0.5 OR s LIKE 'a%'",
  "x IS NOT NULL AND s NOT IN ('a', 'b')",
  "json_extract(doc, '$.a')",
  "doc ->> 'a'",
  "json_object('n', n, 's', s)",
  'substr(at, 1, 10) || date(at)',
  "strftime('%s', at)",
  'typeof(x) || hex(0x1e)',
];

interface SchemaCase {
  readonly sql: string;
  /** Uses what the statement has created, and returns the values that SQLite computes for it. */
  readonly probe?: string;
}

function stored(definition: string): SchemaCase {
  return { sql: `CREATE TABLE g (${columns}, ${definition})`, probe: `INSERT INTO g ${row} RETURNING v` };
}

export const schemaCases: readonly SchemaCase[] = [
  ...[...converting, ...stable].flatMap((expression) => [
    stored(`v AS (${expression}) STORED`),
    { sql: `CREATE INDEX i ON t (n DESC, (${expression}) COLLATE NOCASE)`, probe: `SELECT ${expression} FROM t` },
  ]),
  stored('v TEXT GENERATED ALWAYS AS (x) STORED'),
  stored('v REAL GENERATED ALWAYS AS (x) STORED'),
  stored("v AS (x || '') UNIQUE"),
  stored("v AS (x || ''), UNIQUE (n, v)"),
  stored("v AS (w) STORED, w AS (x || '')"),
  { sql: "CREATE TABLE g (x REAL, v AS (x || ''), CHECK (length(x) > 0), UNIQUE (x))" },
  { sql: 'CREATE UNIQUE INDEX i ON T (Label)', probe: 'SELECT label FROM t' },
  { sql: "CREATE INDEX i ON t (n) WHERE t.x LIKE '%4'", probe: "SELECT x LIKE '%4' FROM t" },
  { sql: 'CREATE INDEX i ON t (x, u) WHERE x > 0.5' },
  { sql: "ALTER TABLE empty ADD v AS (x || '') STORED", probe: 'INSERT INTO empty VALUES (0.1 + 0.2) RETURNING v' },
  { sql: "ALTER TABLE t ADD COLUMN v AS (x || '')" },
  { sql: 'ALTER TABLE t ADD "check" CHECK (n > 0)' },
  { sql: 'ALTER TABLE t RENAME x TO y' },
  { sql: 'ALTER TABLE t ALTER COLUMN x SET NOT NULL' },
  { sql: 'ALTER TABLE main.t ALTER n DROP NOT NULL' },
  { sql: 'ALTER TABLE t ADD CONSTRAINT small CHECK (n < 10)' },
  { sql: 'ALTER TABLE t ADD CHECK (n < 10)' },
  { sql: 'ALTER TABLE t DROP CONSTRAINT positive' },
  { sql: "CREATE TABLE g (a CHECK (json_array_insert(a, '$[0]', 1) IS NOT NULL))" },
  { sql: "CREATE TABLE g (a DEFAULT (JSON_ARRAY_INSERT('[]', '$[0]', 1)))", probe: 'INSERT INTO g DEFAULT VALUES' },
  { sql: "CREATE INDEX i ON empty (jsonb_array_insert('[]', '$[0]', 1))" },
  { sql: 'CREATE VIEW v AS SELECT median(n) FROM t', probe: 'SELECT * FROM v' },
  { sql: 'CREATE TABLE percentile (median REFERENCES median (id))' },
  ...[
    'SELECT percentile_cont(n, 0.5) FROM t',
    'UPDATE OR IGNORE t AS a SET n = a.n',
    'UPDATE t AS a SET n = a.n',
    'DELETE FROM t AS a WHERE a.n = 0',
    'INSERT INTO t AS a (n) VALUES (1)',
    'DELETE FROM t WHERE n IN (SELECT a.n FROM t AS a)',
    'INSERT INTO t (id, n) VALUES (1, 1) ON CONFLICT DO UPDATE SET n = 2',
  ].map((body) => ({
    sql: `CREATE TRIGGER r AFTER INSERT ON empty BEGIN ${body}; END`,
    probe: 'INSERT INTO empty VALUES (1)',
  })),
];

export const createEmpty = 'CREATE TABLE empty (x REAL)';

/** The result of the probe as JSON, or the error. */
export function outcomeOf({ sql, probe = 'SELECT 1' }: SchemaCase): string {
  using db = new DatabaseSync(':memory:');
  db.exec(`${createTable}; ${createEmpty}; INSERT INTO t ${row}`);
  try {
    db.exec(sql);
    return JSON.stringify(db.prepare(probe).all());
  } catch (error) {
    return String(error);
  }
}

if (import.meta.main) {
  process.stdout.write(JSON.stringify(schemaCases.map(outcomeOf)));
}
