import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const runner = fileURLToPath(new URL('../../scripts/test.ts', import.meta.url));

interface RunnerResult {
  readonly code: number | null;
  readonly lines: readonly string[];
}

/** Runs test files with the given texts, and gives the exit code and what was printed. */
function runFiles(...texts: readonly string[]): RunnerResult {
  return run([], texts);
}

function run(flags: readonly string[], texts: readonly string[]): RunnerResult {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-runner-'));
  try {
    for (const [index, text] of texts.entries()) {
      writeFileSync(path.join(directory, `${index}.test.ts`), text);
    }
    // The variable tells node:test that it runs inside of a test, and it would then run nothing.
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, QUORATE_SEED: undefined };
    const result = spawnSync(process.execPath, [runner, ...flags, directory], { encoding: 'utf8', env });
    return { code: result.status, lines: result.stdout.trimEnd().split('\n') };
  } finally {
    rmSync(directory, { recursive: true });
  }
}

const passing = "import { test } from 'node:test'; test('fine', () => {}); test('fine too', () => {});";
const failing =
  "import { test } from 'node:test'; test('fine', () => {}); test('bad', () => { throw new Error('x'); });";
const skipping = "import { test } from 'node:test'; test('fine', () => {}); test('later', { skip: true }, () => {});";

const helpers = (name: string) => JSON.stringify(new URL(name, import.meta.url).href);

/** A test file that knows how often it has been started: `runs`. */
const counting = (body: string) => `
  import assert from 'node:assert/strict'; import { appendFileSync, readFileSync } from 'node:fs';
  import test from 'node:test';
  import { until } from ${helpers('../until.ts')};
  appendFileSync(import.meta.filename + '.runs', 'x');
  const runs = readFileSync(import.meta.filename + '.runs', 'utf8').length;
${body}`;

test('passing files end with the sum of their tests and exit code 0', () => {
  const skippedSuite = "import { describe } from 'node:test'; describe('needs a program', { skip: true }, () => {});";
  const { code, lines } = runFiles(passing, passing, skipping, skippedSuite);
  assert.equal(lines.at(-1), '5 passed, 0 failed');
  assert.match(lines.slice(-3, -1).join('\n'), /^skipped: .*2\.test\.ts › later\nskipped: .* › needs a program$/);
  assert.equal(code, 0);
});

test('one failing test fails the run, whose end tells why', () => {
  const { code, lines } = runFiles(failing, ...Array.from({ length: 4 }, () => passing));
  assert.equal(lines.at(-1), '9 passed, 1 failed');
  assert.ok(lines.lastIndexOf('✖ failing tests:') > lines.indexOf('✔ fine too'), lines.join('\n'));
  assert.match(lines.slice(lines.lastIndexOf('✖ failing tests:')).join('\n'), /✖ bad .*\n\s*Error: x/);
  assert.equal(code, 1);
});

test('a file that cannot be loaded, runs no test or leaves early fails the run', () => {
  for (const text of ["import './absent.mjs';", 'export {};', 'process.exit(0);']) {
    const { code, lines } = runFiles(passing, text);
    assert.equal(lines.at(-1), '2 passed, 1 failed', text);
    assert.equal(code, 1, text);
  }
});

test('no test at all fails the run', () => {
  const { code, lines } = runFiles();
  assert.equal(lines.at(-1), '0 passed, 0 failed');
  assert.equal(code, 1);
});

test('no failure is retried, not even a time-out or unavailability that a second run would not have', () => {
  const wrong = 'assert.equal(runs, 2)';
  const texts = [
    `test('wrong', () => ${wrong});`,
    `test('wrong although skipped', (t) => { t.skip(); ${wrong}; });`,
    `test('never converges', () => until('the replica has the row', () => runs > 1, 0));`,
    `test('needless failover', () => { if (runs === 1) throw Object.assign(new Error('lost'), { code: 'LEASE_LOST' }); });`,
    `test('slow', { timeout: 50 }, (t) => runs > 1 || new Promise((resolve) => setTimeout(resolve, 200)));`,
    `test('wrong too late', () => { setTimeout(() => ${wrong}, 20); });`,
    `test('wrong too late', () => { setTimeout(async () => ${wrong}, 20); });`,
    `test('fine', () => {}); test.after(() => ${wrong});`,
    `test.describe('suite', () => { test('fine', () => {}); test.after(() => ${wrong}); });`,
    `test('ends the process', () => { if (runs === 1) process.exit(3); });`,
    `await test('fine', () => {}); test('ends the process as if all were well', () => { if (runs === 1) process.exit(0); });`,
  ];
  const { code, lines } = run(['--suite=full'], texts.map(counting));
  assert.equal(lines.filter((line) => line.startsWith('failed: ')).length, texts.length, lines.join('\n'));
  assert.match(lines.at(-1) ?? '', new RegExp(` ${texts.length} failed$`));
  assert.equal(code, 1);
});

test('a mistake in the arguments is refused, and runs no test', () => {
  for (const mistake of ['--all', '--suite=integraton', '--shard=3/2', '--shard=2', 'src/postion']) {
    assert.deepEqual(run([mistake], [passing]), { code: 2, lines: [''] }, mistake);
  }
});

test('the shards of a run have each file exactly once', () => {
  const names = ['a', 'b', 'c'];
  const texts = names.map((name) => `import { test } from 'node:test'; test('${name}', () => {});`);
  const shards = ['1/2', '2/2'].map((shard) =>
    run([`--shard=${shard}`], texts).lines.flatMap((line) => /^✔ (\w) /.exec(line)?.[1] ?? []),
  );
  assert.ok(shards.every((shard) => shard.length > 0));
  assert.deepEqual(shards.flat().sort(), names);
});

test('the full suite prints the fresh seed that its tests get, and other runs have the default one', () => {
  const text = `import { test } from 'node:test'; import { firstSeed } from ${helpers('../seeds.ts')};
    test('seed ' + firstSeed, () => {});`;
  assert.match(runFiles(text).lines.join('\n'), /^✔ seed 1 /m);
  const output = run(['--suite=full'], [text]).lines.join('\n');
  const [, seed] = /^Seeds begin at QUORATE_SEED=(\d+)$/m.exec(output) ?? assert.fail(output);
  assert.notEqual(seed, '1');
  assert.match(output, new RegExp(`^✔ seed ${seed} `, 'm'));
});

test('a file whose tests pass fails if a primary has logged something else than it has stored', {
  skip: !('serialize' in DatabaseSync.prototype) && 'records are replayed only on Node.js 26.1 and newer',
}, () => {
  const unlogged = counting(`
    import { ReplicatedPair } from ${helpers('../../src/sqlite/testing/replicated-pair.ts')};
    test('notices nothing', () => {
      using pair = new ReplicatedPair();
      pair.run('CREATE TABLE t (a)');
      if (runs === 1) pair.primary.mergeConnection.db.exec('INSERT INTO t VALUES (1)');
      pair.run('SELECT 1');
    });`);
  const { code, lines } = runFiles(unlogged);
  assert.match(lines.join('\n'), /table t has \(1, 1\) where the log gives no row/);
  assert.equal(lines.at(-1), '1 passed, 1 failed');
  assert.equal(code, 1);
});
