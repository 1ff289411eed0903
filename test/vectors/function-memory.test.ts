/** node:sqlite holds the arguments and results of SQL functions until their statement returns. Each test passes several times its heap. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { Database } from '../application-files/workplace.ts';

const workplace = new URL('../application-files/workplace.ts', import.meta.url);

/** Runs a query over 30,000 rows in a process with a small heap. Returns its error, or the memory of blobs at the last row. */
function run(expression: string): { readonly blobMebibytes?: number; readonly message?: string } {
  const program = `
    import { Database } from '${workplace}';
    const db = new Database(':memory:');
    const outcome = {};
    db.function('measure', () => {
      gc();
      gc();
      outcome.blobMebibytes = process.memoryUsage().arrayBuffers / 2 ** 20;
      return 1;
    });
    db.function('same', (value) => value);
    db.aggregate('latest', { step: (_, value) => value });
    const vector = Float32Array.from({ length: 1536 }, (_, i) => Math.sin(i));
    const values = { blob: Buffer.from(vector.buffer), text: JSON.stringify([...vector]) };
    try {
      db.prepare(\`WITH RECURSIVE n(i, v, t) AS (SELECT 1, :blob, :text UNION ALL SELECT i + 1, v, t FROM n WHERE i < 30000)
        SELECT ${expression} FROM n WHERE i < 30000 OR measure()\`).get(values);
    } catch (error) {
      outcome.message = error.message;
    }
    db.prepare('SELECT same(1)').get();
    console.log(JSON.stringify(outcome));`;
  const flags = ['--conditions=quorate-source', '--max-old-space-size=200', '--expose-gc', '--input-type=module'];
  const { status, stdout, stderr } = spawnSync(process.execPath, flags, { input: program, encoding: 'utf8' });
  assert.equal(status, 0, stderr);
  return JSON.parse(stdout);
}

for (const expression of [
  'min(vector_distance_cos(v, :text)), min(vector_distance_l2(:blob, v))',
  'min(vector64(v))',
  "min(same(v)), min(same(t)), min(same(t || ' '))",
  'latest(v), latest(t)',
]) {
  test(`${expression} keeps neither blobs nor repeated texts`, () => {
    const { message, blobMebibytes } = run(expression);
    assert.equal(message, undefined);
    assert.ok(Number(blobMebibytes) < 60, `${blobMebibytes} MiB`);
  });
}

for (const expression of [
  "min(vector32(printf('[%30000d]', i)))",
  'latest(1), min(length(same(i || t)))',
  'latest(i || t)',
]) {
  test(`${expression} fails before different texts abort the process`, () => {
    assert.match(String(run(expression).message), /would fill the JavaScript heap/);
  });
}

test('a function of the program can keep the blobs that it gets and returns', () => {
  const db = new Database(':memory:');
  const kept: unknown[] = [];
  db.function('keep', (value: unknown) => kept[kept.push(value) - 1]);
  const blobs = [300, 5_000, 1, 400].map((size) => Buffer.alloc(size, size));
  assert.deepEqual(db.prepare('SELECT keep(?), keep(?), keep(?), keep(?)').raw().get(blobs), blobs);
  assert.deepEqual(kept, blobs);
  db.close();
});
