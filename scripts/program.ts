import { cpSync, globSync, mkdirSync, mkdtempSync, renameSync, rmSync, statSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import type { ServerProcess } from '../test/server-process.ts';
import { bundle, forTests } from './bundle.ts';

const root = fileURLToPath(new URL('..', import.meta.url));

/** Milliseconds for which files of an older build are kept: another run may use them. */
const keptProgramMs = 60 * 60_000;

/**
 * Makes this process and its children run a built program as `quorate`: it takes a third of the processor time of the sources to start.
 * If a parent process has built one, that is used. Returns its path.
 */
export async function useProgram(): Promise<string> {
  process.env['QUORATE_BUILT_PROGRAM'] ??= await buildProgram();
  return process.env['QUORATE_BUILT_PROGRAM'];
}

/**
 * Runs a server of the built program once. Node.js caches only the functions that the first process has compiled by its end. If that is a
 * short command, each later server takes a tenth longer to start.
 */
export async function fillCompileCache(): Promise<void> {
  // This module reads the path of the program when it is loaded.
  const fixtures = await import('../test/server-process.ts');
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-warm-up-'));
  let server: ServerProcess | undefined;
  try {
    server = await fixtures.ServerProcess.start({ directory });
    await server.execute('defaultdb', 'CREATE TABLE t (a)', 'INSERT INTO t VALUES (1)');
    await server.query('defaultdb', 'SELECT count(*) FROM t');
    await server.database('defaultdb');
  } catch {
    // The tests tell what is wrong with a server that does not work.
  } finally {
    await server?.stop();
    rmSync(directory, { recursive: true });
  }
}

/**
 * Builds `quorate` from the sources. Unlike the published program, it contains its packages. Returns its path.
 */
async function buildProgram(): Promise<string> {
  const folder = path.join(root, 'node_modules', '.cache', 'quorate', 'program');
  const fresh = `${folder}-${process.pid}`;
  for (const name of ['bin', 'package.json']) {
    cpSync(path.join(root, name), path.join(fresh, name), { recursive: true });
  }
  const built = new Set(await bundle(path.join(fresh, 'dist'), forTests));
  replaceFiles(fresh, folder);
  const dist = path.join(folder, 'dist');
  const isOld = (file: string) => Date.now() - statSync(file).mtimeMs > keptProgramMs;
  for (const name of globSync('*', { cwd: dist }).filter((one) => !built.has(one))) {
    const file = path.join(dist, name);
    isOld(file) && rmSync(file);
  }
  return path.join(folder, 'bin', 'quorate');
}

/**
 * Moves files into a folder. Writing into the old ones would change a program that runs, and those of other worktrees if their packages
 * are hard links.
 */
function replaceFiles(from: string, to: string): void {
  for (const name of globSync('**/*', { cwd: from }).filter((one) => statSync(path.join(from, one)).isFile())) {
    mkdirSync(path.dirname(path.join(to, name)), { recursive: true });
    renameSync(path.join(from, name), path.join(to, name));
  }
  rmSync(from, { recursive: true });
}
