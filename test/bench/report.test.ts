import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { root } from './run-bench.ts';

const error = "new Error('the coordinator is slow')";

const failures = {
  'that it throws': { code: `throw ${error};`, figures: { before: 1 } },
  'that nobody catches': { code: `Promise.reject(${error}); await new Promise(() => {});`, figures: { before: 1 } },
  'of one part': {
    code: `await report.attempt('network', () => Promise.reject(${error}));`,
    figures: { before: 1, after: 2 },
  },
};

for (const [kind, { code, figures }] of Object.entries(failures)) {
  test(`after an error ${kind}, a benchmark reports its figures, says what failed, and exits`, {
    skip: process.platform !== 'linux',
  }, (t) => {
    const program = `
      import { runAndReport } from './bench/measuring/benchmark.ts';
      import { Report } from './bench/measuring/report.ts';
      const report = new Report('failing', ${JSON.stringify(os.tmpdir())});
      // The timer stands for a server that was left running.
      setInterval(() => {}, 1000);
      const run = async () => { report.figure('before', 1); ${code} report.figure('after', 2); };
      await runAndReport({ run }, { report });`;
    const flags = ['--conditions=quorate-source', '--input-type=module', '--eval', program];
    const { status, stdout, stderr } = spawnSync(process.execPath, flags, {
      cwd: root,
      encoding: 'utf8',
      timeout: 120_000,
    });
    const [, written] = /written to (.*)/.exec(stdout) ?? assert.fail(stderr);
    const file = path.join(root, written as string);
    t.after(() => rmSync(file));
    assert.equal(status, 1);
    assert.match(stdout, /^failed: .*: the coordinator is slow\nfigure before 1$/m);
    assert.deepEqual(JSON.parse(readFileSync(file, 'utf8')).figures, figures);
  });
}
