import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import Libsql from 'libsql';
import { load as loadSqliteVec } from 'sqlite-vec';
import { Quorate } from '../src/embedded/interface.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoopRate } from './measuring/closed-loop.ts';
import { medianRatio } from './measuring/median.ts';
import { runRounds, valuesOf } from './measuring/rounds.ts';

const dimensions = 384;
const vectorBytes = dimensions * Float32Array.BYTES_PER_ELEMENT;
const nearest = 10;

const randomVector = () => Float32Array.from({ length: dimensions }, () => Math.random() - 0.5);

function createFile(file: string, count: number): void {
  using db = new DatabaseSync(file);
  db.exec(`BEGIN; CREATE TABLE items (id INTEGER PRIMARY KEY, v F32_BLOB(${dimensions}))`);
  const insert = db.prepare('INSERT INTO items (v) VALUES (?)');
  for (let row = 0; row < count; row += 1) {
    insert.run(randomVector());
  }
  db.exec('COMMIT');
}

async function run({ rounds, seconds, megabytes, directory, report }: BenchmarkOptions): Promise<void> {
  const file = path.join(directory, 'plain.db');
  const count = Math.round((megabytes * 1e6) / vectorBytes);
  createFile(file, count);
  report.print(`${count} vectors of ${dimensions} dimensions`);
  await using node = await Quorate.open({ directory: path.join(directory, 'node') });
  const ours = await node.importDatabase('items', file);
  await ours.exec('CREATE INDEX near ON items (libsql_vector_idx(v))');
  using vec = new DatabaseSync(path.join(directory, 'vec.db'), { allowExtension: true });
  loadSqliteVec(vec);
  vec.prepare('ATTACH ? AS plain').run(file);
  vec.exec(
    `CREATE VIRTUAL TABLE near USING vec0 (v float[${dimensions}] distance_metric=cosine); INSERT INTO near (rowid, v) SELECT * FROM items; DETACH plain`,
  );
  const libsql = new Libsql(file);
  const query = `[${randomVector().join()}]`;
  const orderBy = `SELECT id FROM items ORDER BY vector_distance_cos(v, vector32(?)) LIMIT ${nearest}`;
  const searches = {
    top_k: async () => await ours.all(`SELECT id FROM vector_top_k('near', ?, ${nearest})`, [query]),
    order_by: async () => await ours.all(orderBy, [query]),
    libsql: async () => libsql.prepare(orderBy).all(query),
    'sqlite-vec': async () => vec.prepare(`SELECT rowid AS id FROM near WHERE v MATCH ? AND k = ${nearest}`).all(query),
  };
  const expected = JSON.stringify(await searches.libsql());
  for (const search of Object.values(searches)) {
    assert.equal(JSON.stringify(await search()), expected);
  }
  const contestants = Object.entries(searches).map(([name, search]) => ({
    name,
    measure: (duration: number) => closedLoopRate(1, duration, search),
  }));
  const rates = await runRounds(contestants, { rounds, seconds, unit: 'searches/s', report });
  libsql.close();
  const ratio = (one: string, other: string) => medianRatio(valuesOf(rates, one), valuesOf(rates, other));
  report.figure('vectors.vs_libsql_exact', ratio('top_k', 'libsql'));
  report.figure('vectors.vs_sqlite_vec', ratio('top_k', 'sqlite-vec'));
  report.figure('vectors.order_by_vs_libsql_exact', ratio('order_by', 'libsql'));
}

export const benchmark: Benchmark = {
  question: "How fast are the ten nearest of 100,000 vectors found, beside libSQL's exact search and sqlite-vec?",
  rounds: 5,
  seconds: 2,
  megabytes: (100_000 * vectorBytes) / 1e6,
  run,
};
