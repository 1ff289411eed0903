import assert from 'node:assert/strict';
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';

export const root = fileURLToPath(new URL('../..', import.meta.url));

/** Runs `npm run bench` with a folder for its temporary data. */
export function runBench(parameters: readonly string[], temporary: string): SpawnSyncReturns<string> {
  return spawnSync(process.execPath, ['--conditions=quorate-source', 'bench/main.ts', ...parameters], {
    cwd: root,
    encoding: 'utf8',
    env: { ...process.env, TMPDIR: temporary },
  });
}

/** Runs a benchmark that must succeed, and returns what it has printed. */
export function figuresAtSmallestSize(t: TestContext, name: string, ...flags: string[]): string {
  const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-test-'));
  t.after(() => rmSync(temporary, { recursive: true }));
  // PostgreSQL runs as another user.
  chmodSync(temporary, 0o755);
  const sizes = ['--rounds=1', '--seconds=0.04', '--megabytes=1', '--databases=16'];
  const { stdout, stderr, status } = runBench([name, ...sizes, ...flags], temporary);
  assert.equal(status, 0, stderr);
  rmSync(path.join(root, /written to (.*)/.exec(stdout)?.[1] ?? ''));
  return stdout;
}
