/** A program that opens its file for each request must not grow. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Database, insert, Workplace } from './workplace.ts';

const openCount = 300;

/** Prints the kinds of objects of which any thread keeps one for each open. */
const program = `
  import { json } from 'node:stream/consumers';
  import v8 from 'node:v8';
  const workers = [];
  process.on('worker', (worker) => workers.push(worker));
  const keepAlive = setInterval(() => {}, 1000);
  async function openOften() {
    for (let count = 0; count < ${openCount}; count += 1) {
      const db = new Database('app.db');
      db.prepare('UPDATE note SET text = ?').run(count);
      db.prepare('SELECT * FROM note').all();
      db.close();
      await new Promise(setImmediate);
    }
  }
  async function countObjects() {
    const counts = {};
    for (const thread of [v8, workers[0]]) {
      const { snapshot: { meta }, nodes, strings } = await json(await thread.getHeapSnapshot());
      for (let at = 0; at < nodes.length; at += meta.node_fields.length) {
        const name = 'class ' + strings[nodes[at + 1]];
        if (meta.node_types[0][nodes[at]] === 'object' && /^class [A-Z]\\w+$/.test(name)) counts[name] = (counts[name] ?? 0) + 1;
      }
    }
    return counts;
  }
  new Database('other.db');
  await openOften();
  const before = await countObjects();
  await openOften();
  const after = await countObjects();
  console.log(Object.keys(after).filter((name) => after[name] - (before[name] ?? 0) > ${openCount * 0.8}).join());
  clearInterval(keepAlive);`;

for (const owner of ['this', 'another']) {
  test(`closed connections leave nothing in memory when ${owner} process runs the node`, async (t) => {
    const place = new Workplace(t);
    await place.run(`new Database('app.db').exec("PRAGMA journal_mode = WAL; ${insert('a')}")`, {
      env: { QUORATE_ROOT: place.root },
    });
    const db = owner === 'another' ? new Database(place.file()) : undefined;
    const result = await place.run(program);
    db?.close();
    assert.deepEqual(result, { stdout: '', stderr: '', end: 0 });
  });
}
