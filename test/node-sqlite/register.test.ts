import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import process from 'node:process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createMemoryFolder } from '../paths/memory-folder.ts';
import { library, nodeSqlite } from '../program.ts';

const hook = import.meta.resolve(
  URL.canParse(nodeSqlite) ? new URL('sqlite-register.js', nodeSqlite).href : 'quorate/sqlite/register',
);

test('the hook replaces node:sqlite for a program, but not for the threads and processes of Quorate', () => {
  using folder = createMemoryFolder();
  const program = fileURLToPath(new URL('hooked-program.mjs', import.meta.url));
  // Unlike a flag, the variable also reaches child processes.
  const env = { ...process.env, NODE_OPTIONS: `--conditions=quorate-source --import=${hook}` };
  const output = execFileSync(process.execPath, [program, folder.path, library], { env, encoding: 'utf8' });
  assert.equal(output, 'replicated\n');
});
