import type { ChildProcess } from 'node:child_process';
import os from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { processorSeconds } from '../nodes/process-memory.ts';
import { exitOf, startChild } from './children.ts';

const adjustIntervalMs = 1_000;
const loopsPerCore = { least: 2, most: 48 };

/** The first guess of the sessions that compete with the loops: three nodes and their clients. */
const expectedSessions = 4;

/** A busy process that is suspended. It has its own session, because the scheduler shares the processor between sessions first. */
function startLoop(): ChildProcess {
  const loop = startChild('sh', ['-c', 'while kill -0 $PPID; do :; done'], { stdio: 'ignore', detached: true });
  loop.kill('SIGSTOP');
  return loop;
}

function odds(share: number): number {
  return share / Math.max(1 - share, 0.01);
}

/**
 * Runs busy processes that take a share of all cores, and returns the share that they got. What one of them gets depends on how many
 * threads and sessions compete with it, so the number that run is adjusted each second. All are started first: that is slow under load.
 */
export async function takeProcessor(share: number, seconds: number): Promise<number> {
  const cores = os.availableParallelism();
  const loops = Array.from({ length: loopsPerCore.most * cores }, startLoop);
  const sample = () => ({
    atMs: performance.now(),
    usedSeconds: loops.reduce((sum, { pid = 0 }) => sum + processorSeconds(pid), 0),
  });
  const first = sample();
  const shareOf = (from: typeof first, to: typeof first) =>
    ((to.usedSeconds - from.usedSeconds) * 1000) / (to.atMs - from.atMs) / cores;
  const endMs = first.atMs + seconds * 1000;
  let running = odds(share) * expectedSessions;
  let last = first;
  while (last.atMs < endMs) {
    for (const [index, loop] of loops.entries()) {
      loop.kill(index < running ? 'SIGCONT' : 'SIGSTOP');
    }
    await sleep(Math.min(adjustIntervalMs, endMs - last.atMs));
    const next = sample();
    // The next interval makes up for what the earlier ones have missed. The square root damps the noise of a short measurement.
    const target = share + (share - shareOf(first, next));
    const wanted = running * Math.sqrt(odds(target) / odds(shareOf(last, next)));
    running = Math.min(Math.max(wanted, loopsPerCore.least * cores), loops.length);
    last = next;
  }
  for (const loop of loops) {
    loop.kill('SIGKILL');
  }
  await Promise.all(loops.map(exitOf));
  return shareOf(first, last);
}
