import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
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
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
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
  import { reportDamage, TransientError } from ${helpers('../failures.ts')};
  import { until, untilState } from ${helpers('../until.ts')};
  appendFileSync(import.meta.filename + '.runs', 'x');
  const runs = readFileSync(import.meta.filename + '.runs', 'utf8').length;
  const unlucky = (times = 1) => { if (runs <= times) throw new TransientError('bad luck'); };
${body}`;

/** Times out in the given number of runs, then passes. */
const failingTimes = (times: number) =>
  counting(`test('fine', () => {}); test('depends on luck', () => unlucky(${times}));`);

/** The names of the tests that have passed in repeats. */
function repeated({ lines }: RunnerResult): string[] {
  const later = lines.slice(lines.indexOf('--- again, alone:'));
  return later.flatMap((line) => /^ *✔ (.*) \(/.exec(line)?.[1] ?? []);
}

test('passing files end with the sum of their tests and exit code 0', () => {
  const skippedSuite = "import { describe } from 'node:test'; describe('needs a program', { skip: true }, () => {});";
  const { code, lines } = runFiles(passing, passing, skipping, skippedSuite);
  assert.equal(lines.at(-1), '5 passed, 0 failed');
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

test('with --all, as in CI, what passes only when run again is listed as unstable and does not fail the run', () => {
  const { code, lines } = run(['--all'], [passing, failingTimes(1)]);
  assert.equal(lines.at(-1), '4 passed, 0 failed');
  assert.match(lines.at(-2) ?? '', /^unstable.*1\.test\.ts › depends on luck$/);
  assert.match(lines.slice(lines.lastIndexOf('✖ failing tests:')).join('\n'), /bad luck/, 'the end says why it failed');
  assert.equal(code, 0);
});

test('a test that fails twice fails the run, also beside an unstable one', () => {
  const { code, lines } = run(['--all'], [failingTimes(2), failingTimes(1)]);
  assert.equal(lines.at(-1), '3 passed, 1 failed');
  assert.equal(lines.filter((line) => line.startsWith('unstable')).length, 1);
  assert.equal(code, 1);
});

test('when many files fail, they are not run again', () => {
  const { lines } = run(
    ['--all'],
    Array.from({ length: 11 }, () => failingTimes(1)),
  );
  assert.equal(lines.at(-1), '11 passed, 11 failed');
});

test('only the test that has timed out is repeated, also in a suite and with its subtests', () => {
  const text = counting(`test('first', () => {});
    test.describe('suite', () => { test('fine', () => {}); test('a.b (c)', () => untilState('x', () => runs > 1, 0)); });
    test('parent', async (t) => { await t.test('step', () => {}); await t.test('slow', { timeout: 500 }, async (t) => {
      if (runs === 1) await new Promise((resolve) => t.signal.addEventListener('abort', resolve));
    }); });`);
  const result = run(['--all'], [text]);
  assert.deepEqual(repeated(result), ['a.b (c)', 'suite', 'step', 'slow', 'parent']);
  assert.equal(result.lines.at(-1), '6 passed, 0 failed');
});

test('where tests share something, a test is repeated together with those before it', () => {
  const text = counting(`let rows = 0;
    test('writes', () => { rows += 1; });
    test('reads', () => { unlucky(); assert.equal(rows, 1); });
    test('later', () => {});`);
  const result = run(['--all'], [text]);
  assert.deepEqual(repeated(result), ['writes', 'reads']);
  assert.equal(result.lines.at(-1), '3 passed, 0 failed');
});

test('the whole file is repeated if its set-up was unlucky, or a name has changed', () => {
  const texts = [
    `if (runs === 1) throw Object.assign(new Error('taken'), { code: 'EADDRINUSE' }); test('one', () => {});`,
    `test.describe('suite', () => { test.before(() => unlucky()); test('two', () => {}); });`,
    `test('seed ' + runs, () => unlucky());`,
  ];
  const result = run(['--all'], texts.map(counting));
  const names = repeated(result).filter((name) => !name.endsWith('.test.ts'));
  assert.deepEqual(names.sort(), ['one', 'seed 3', 'suite', 'two']);
  assert.equal(result.lines.at(-1), '3 passed, 0 failed');
});

test('a wrong result is never repeated, also where a time-out would hide it', () => {
  const wrong = 'assert.equal(runs, 2)';
  const texts = [
    `test('wrong', () => ${wrong});`,
    `test('never converges', () => until('the replica has the row', () => runs > 1, 0));`,
    `test('slow', () => unlucky()); test('wrong', () => ${wrong});`,
    `test('slow', async (t) => { await t.test('wrong', () => ${wrong}); unlucky(); });`,
    `test('wrong too late', () => { setTimeout(() => ${wrong}, 20); }); test('slow', () => unlucky());`,
    `test('wrong too late', () => { setTimeout(async () => ${wrong}, 20); }); test('slow', () => unlucky());`,
    `test('slow', () => { reportDamage('{"state":"diverged"}'); unlucky(); });`,
    `test('fine', () => {}); test.after(() => ${wrong});`,
    `test('ends the process', () => { if (runs === 1) process.exit(3); });`,
  ];
  const { code, lines } = run(['--all'], texts.map(counting));
  assert.equal(lines.filter((line) => line.startsWith('--- not repeated')).length, texts.length, lines.join('\n'));
  assert.ok(!lines.includes('--- again, alone:'));
  assert.equal(code, 1);
});

test('damage that an earlier test has caused on its own servers does not prevent a repeat', () => {
  const text = counting(`test('diverges', async () => {
      reportDamage('{"state":"diverged"}');
      // The report and the end of this test reach the runner through different pipes. A blank line that is larger than any
      // pipe's buffer can only be written once the runner has read the report before it.
      await new Promise((resolve) => process.stderr.write(' '.repeat(2 ** 21) + '\\n', resolve));
    });
    test('unavailable', async () => {
      const refusal = Object.assign(new Error('no'), { code: runs === 1 ? 'UNAVAILABLE' : 'SQL_ERROR' });
      await assert.rejects(Promise.reject(refusal), { code: 'SQL_ERROR' });
    });`);
  assert.deepEqual(repeated(run(['--all'], [text])), ['unavailable']);
});

test('without --all, a failure counts the first time', () => {
  const { code, lines } = runFiles(failingTimes(1));
  assert.equal(lines.at(-1), '1 passed, 1 failed');
  assert.equal(code, 1);
});

test('a file whose tests pass fails for good if a primary has logged something else than it has stored', () => {
  const unlogged = counting(`
    import { ReplicatedPair } from ${helpers('../../src/sqlite/testing/replicated-pair.ts')};
    test('notices nothing', () => {
      using pair = new ReplicatedPair();
      pair.run('CREATE TABLE t (a)');
      if (runs === 1) pair.primary.mergeConnection.db.exec('INSERT INTO t VALUES (1)');
      pair.run('SELECT 1');
    });`);
  const { code, lines } = run(['--all'], [unlogged]);
  assert.match(lines.join('\n'), /table t has \(1, 1\) where the log gives no row/);
  assert.equal(lines.at(-1), '1 passed, 1 failed');
  assert.equal(code, 1);
});
