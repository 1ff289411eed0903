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

function kindOf(file: string, names: ReadonlySet<string>): 'databaseMb' | 'logMb' | 'walMb' | 'otherDiskMb' {
  const inDataDirectory = /\/databases\/([^/]+)\/content-\d+\/(log\/|data\.sqlite(?:-wal)?$)/.exec(file);
  const [, database = '', part] = inDataDirectory ?? /([^/]+)\.db(?:-wal)?$/.exec(file) ?? [];
  if (!names.has(database)) {
    return 'otherDiskMb';
  }
  if (part === 'log/') {
    return 'logMb';
  }
  return file.endsWith('-wal') ? 'walMb' : 'databaseMb';
}

/** @param names of the existing databases, both as the application and as the nodes know them */
export async function measureResources(pid: number, folder: string, names: ReadonlySet<string>): Promise<Resources> {
  const resources = { ...measureProcesses(pid), databaseMb: 0, logMb: 0, walMb: 0, largestWalMb: 0, otherDiskMb: 0 };
  for await (const { file, sizeMb } of filesBelow(folder)) {
    const kind = kindOf(file, names);
    resources[kind] += sizeMb;
    if (kind === 'walMb') {
      resources.largestWalMb = Math.max(resources.largestWalMb, sizeMb);
    }
  }
  return resources;
}
