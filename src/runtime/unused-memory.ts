/** Returns unused memory, such as that of closed databases, to the operating system. */
import process from 'node:process';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { backgroundWork } from './background-work.ts';

/** Freeing memory stops this thread, so it waits until so many databases were closed. */
const minClosed = 100;

/** How long no database may have been closed before that, in milliseconds: more may follow. */
const quietMs = 10_000;

/** After so many, it does not wait any longer. */
const maxClosed = 2_000;

/**
 * The share of a core above which the process is busy. A thorough collection then waits: with hundreds of open databases and little spare
 * processor time it takes seconds, and the node would lose its lease.
 */
const busyShare = 0.1;

/** It is defined from the start if the program runs with `--expose-gc`, whose value must then stay. */
let collectGarbage = globalThis.gc;

let closed = 0;
/** The processor time of the process when the timer was last set. */
let usageAtStart = process.cpuUsage();
let timer: NodeJS.Timeout | undefined;

/**
 * Call this when this thread has closed a database. Node and the C library free memory only when they need more, so a server that has
 * become idle would keep what hundreds of databases have used.
 */
export function noteClosedDatabase(): void {
  closed += 1;
  if (timer === undefined || closed < maxClosed) {
    restartTimer();
  }
}

function restartTimer(): void {
  usageAtStart = process.cpuUsage();
  timer = timer?.refresh() ?? setTimeout(freeAfterClosing, quietMs).unref();
}

function freeAfterClosing(): void {
  timer = undefined;
  const { user, system } = process.cpuUsage(usageAtStart);
  const isBusy = (user + system) / 1_000 > busyShare * quietMs;
  if (closed < minClosed) {
    return;
  }
  if (!isBusy) {
    closed = 0;
    void freeInTurn('last-resort');
    return;
  }
  if (closed >= maxClosed) {
    // The thorough collection is still due when the load ends.
    closed = minClosed;
    void freeInTurn('regular');
  }
  restartTimer();
}

async function freeInTurn(flavor: 'regular' | 'last-resort'): Promise<void> {
  using _job = await backgroundWork.awaitTurn('garbage-collection');
  freeUnusedMemory(flavor);
}

/** @param flavor `last-resort` collects several times, and compacts the heap */
export function freeUnusedMemory(flavor: 'regular' | 'last-resort' = 'last-resort'): void {
  collectGarbage ??= exposeCollector();
  collectGarbage?.({ type: 'major', execution: 'sync', flavor });
  trimAllocator();
}

/** Returns undefined if another thread has done the same at this moment. */
function exposeCollector(): NodeJS.GCFunction | undefined {
  // The flag belongs to the process. With another value, Node would not use compiled code that it has cached.
  setFlagsFromString('--expose-gc');
  const collector = runInNewContext('globalThis.gc') as NodeJS.GCFunction | undefined;
  setFlagsFromString('--no-expose-gc');
  return collector;
}

/** The part of https://nodejs.org/api/ffi.html that is used here. */
interface ForeignFunctions {
  dlopen(
    library: string,
    signatures: { readonly malloc_trim: { readonly arguments: readonly ['u64']; readonly return: 'i32' } },
  ): { readonly functions: { malloc_trim(keepBytes: bigint): number } };
}

/**
 * Lets glibc return what was freed between allocations that are still in use: after closing 1,000 databases, half of the memory of the
 * process. See https://man7.org/linux/man-pages/man3/malloc_trim.3.html
 */
function trimAllocator(): void {
  const { emitWarning } = process;
  // Node warns that this module is experimental.
  process.emitWarning = () => {};
  try {
    const { dlopen } = process.getBuiltinModule('node:ffi') as unknown as ForeignFunctions;
    dlopen('libc.so.6', { malloc_trim: { arguments: ['u64'], return: 'i32' } }).functions.malloc_trim(0n);
  } catch {
    // An earlier version of Node, or another C library. The memory is used again when databases are opened.
  } finally {
    process.emitWarning = emitWarning;
  }
}
