/** Measures what a node uses. */
import { lstat, readdir } from 'node:fs/promises';
import path from 'node:path';
import { measureProcesses } from '../nodes/process-memory.ts';
import type { Resources } from './verdicts.ts';

/** The unit of `stat.blocks`. */
const blockMb = 512 / 1_000_000;

function ignoreDeleted(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') {
    throw error;
  }
  return undefined;
}

async function* filesBelow(folder: string): AsyncIterable<{ readonly file: string; readonly sizeMb: number }> {
  for (const name of (await readdir(folder).catch(ignoreDeleted)) ?? []) {
    const file = path.join(folder, name);
    const stats = await lstat(file).catch(ignoreDeleted);
    if (stats?.isDirectory()) {
      yield* filesBelow(file);
    } else if (stats !== undefined) {
      yield { file, sizeMb: stats.blocks * blockMb };
    }
  }
}

/** @param names of the existing databases, both as the application and as the nodes know them */
export async function measureResources(pid: number, folder: string, names: ReadonlySet<string>): Promise<Resources> {
  const resources = { ...measureProcesses(pid), databaseMb: 0, logMb: 0, otherDiskMb: 0 };
  for await (const { file, sizeMb } of filesBelow(folder)) {
    const match = /\/databases\/([^/]+)\/content-\d+\/(log\/|data\.sqlite$)/.exec(file) ?? /([^/]+)\.db$/.exec(file);
    const [, database = '', part] = match ?? [];
    const kind = part === 'log/' ? 'logMb' : 'databaseMb';
    resources[names.has(database) ? kind : 'otherDiskMb'] += sizeMb;
  }
  return resources;
}
