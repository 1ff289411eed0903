/** Exports and imports of schemas that random sessions create rarely or never. */
import { test } from 'node:test';
import { splitStatements } from '../../src/sql-text/interface.ts';
import { ReplicatedPair } from '../../src/sqlite/testing/replicated-pair.ts';
import { assertRoundTrips } from './round-trips.ts';

const scripts: Readonly<Record<string, string>> = {
  'a shadow table that FTS3 creates on demand': `CREATE VIRTUAL TABLE f USING fts3(body); INSERT INTO f (f) VALUES ('automerge=2')`,
  'a full-text table that takes its columns from a view': `CREATE TABLE t (body); INSERT INTO t VALUES ('tea');
    CREATE VIEW v AS SELECT rowid AS rowid, body FROM t; CREATE VIRTUAL TABLE f USING fts4(content=v); INSERT INTO f (f) VALUES ('rebuild')`,
  'invalid UTF-8 and NUL in virtual tables': `CREATE VIRTUAL TABLE f USING fts5(a, b); CREATE VIRTUAL TABLE g USING fts4(a, b);
    CREATE VIRTUAL TABLE r USING rtree(id, low, high, +a, +b); INSERT INTO f VALUES (CAST(x'61eda080' AS TEXT), CAST(x'610062' AS TEXT));
    INSERT INTO g SELECT * FROM f; INSERT INTO r SELECT 1, 0.1, 2, a, b FROM f`,
  'vector indexes, columns and views': `CREATE TABLE t (v F32_BLOB(2), text AS (vector_extract(v)) STORED);
    CREATE INDEX near ON t (libsql_vector_idx(v)); INSERT INTO t VALUES ('[1,2]'), (vector('[3,4]'));
    CREATE VIEW found AS SELECT text FROM t WHERE rowid IN vector_top_k('near', '[1,1]', 1)`,
  'a view and a trigger that use a dropped table': `CREATE TABLE t (a); CREATE TABLE u (a REFERENCES t); CREATE VIEW v AS SELECT * FROM t;
    CREATE TRIGGER r AFTER INSERT ON u BEGIN DELETE FROM t; END; DROP TABLE t`,
};

for (const [name, script] of Object.entries(scripts)) {
  test(`an export and a dump can be imported with ${name}`, async () => {
    using pair = new ReplicatedPair();
    pair.run(...splitStatements(script));
    await assertRoundTrips(pair);
  });
}
