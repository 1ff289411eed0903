import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import process from 'node:process';
import { test } from 'node:test';

/** Stops a node whose only database has a stuck writer, while nothing else keeps the process alive. */
const program = `
  import { HungWriters } from ${JSON.stringify(new URL('../services/writer-watch.ts', import.meta.url))};
  import { createNodeRuntime } from ${JSON.stringify(new URL('../../../runtime/interface.ts', import.meta.url))};
  const abandonWriter = () => { console.log('abandoned'); hung[Symbol.dispose](); };
  const databases = [{ name: 'shop', writerBusyMs: () => 60_000, stopRunningWrite() {}, abandonWriter }];
  const hung = new HungWriters({ runtime: createNodeRuntime(), databases, drainTimeoutMs: 10 });
`;

test('a process stays alive until stuck writers are abandoned, because it could not exit before', () => {
  const output = execFileSync(process.execPath, ['--no-warnings', '--input-type=module', '--eval', program]);
  assert.equal(output.toString(), 'abandoned\n');
});
