import { readFileSync } from 'node:fs';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';

function isCompanion(processId: string): boolean {
  try {
    return readFileSync(`/proc/${processId}/cmdline`, 'utf8').includes('companion-main');
  } catch {
    return false;
  }
}

/** Waits until a server on Linux has a companion, and returns its process id. */
export async function companionOf({ processId }: ServerProcess): Promise<number> {
  const children = () => readFileSync(`/proc/${processId}/task/${processId}/children`, 'utf8').split(' ');
  return Number(await eventually(async () => children().find(isCompanion), Boolean));
}
