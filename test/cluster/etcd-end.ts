import { readdirSync, readFileSync } from 'node:fs';
import { until } from '../until.ts';

/** Waits until no etcd has its files below a folder. A member outlives its killed node by a second, but would not outlive a lost machine. */
export async function untilEtcdHasEnded(folder: string): Promise<void> {
  const isMember = (command: string) => command.startsWith('etcd\0') && command.includes(`${folder}/`);
  await until(`the etcd in ${folder} has ended`, () => !readdirSync('/proc').map(commandOf).some(isMember));
}

/** Empty if this entry of /proc is no process, or one that has ended. */
function commandOf(entry: string): string {
  try {
    return readFileSync(`/proc/${entry}/cmdline`, 'utf8');
  } catch {
    return '';
  }
}
