/** Adds the latencies of a production setup to one machine, in the same way for all contestants. */
import { Socket } from 'node:net';
import path from 'node:path';
import process from 'node:process';
import { runProgram } from '../measuring/children.ts';

/** Slows each fsync of the processes that start from now on. It needs `cc`. */
export async function delayFsyncs(delayMs: number, directory: string): Promise<void> {
  const library = path.join(directory, 'slow-fsync.so');
  const source = path.join(import.meta.dirname, 'slow-fsync.c');
  await runProgram('cc', ['-shared', '-fPIC', `-DDELAY_US=${Math.round(delayMs * 1_000)}`, '-o', library, source], {});
  process.env['LD_PRELOAD'] = library;
}

/** Delays everything that this process receives over TCP, so that each round trip to a server takes longer. */
export function delayAnswers(delayMs: number): void {
  const { push } = Socket.prototype;
  Socket.prototype.push = function delayedPush(this: Socket, chunk: unknown): boolean {
    if (this.remotePort === undefined) {
      return push.call(this, chunk);
    }
    setTimeout(() => push.call(this, chunk), delayMs);
    return true;
  };
}
