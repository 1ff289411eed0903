/** Returns unused memory, such as that of closed databases, to the operating system. */
import process from 'node:process';
import { setFlagsFromString } from 'node:v8';
import { measureMemory, runInNewContext } from 'node:vm';
import { backgroundWork } from './background-work.ts';

/** A collection takes much processor time, so it waits until so many databases were closed. */
const minClosed = 100;

/** How long no database may have been closed before that, in milliseconds: more may follow. */
const quietMs = 10_000;

/** After so many, it does not wait any longer. */
const maxClosed = 2_000;

/** How long V8's other threads get to free the buffers that a collection has found, in milliseconds. */
const sweepMs = 2_000;

/** It is defined from the start if the program runs with `--expose-gc`, whose value must then stay. */
let collectGarbage = globalThis.gc;

let closed = 0;
let timer: NodeJS.Timeout | undefined;

/**
 * Call this when this thread has closed a database. Node and the C library free memory only when they need more, so a server that has
 * become idle would keep what hundreds of databases have used.
 */
export function noteClosedDatabase(): void {
  closed += 1;
  if (timer === undefined || closed < maxClosed) {
    timer = timer?.refresh() ?? setTimeout(() => void freeAfterClosing(), quietMs).unref();
  }
}

async function freeAfterClosing(): Promise<void> {
  timer = undefined;
  if (closed >= minClosed) {
    closed = 0;
    using _job = await backgroundWork.awaitTurn('garbage-collection');
    await collectIncrementally();
    setTimeout(trimAllocator, sweepMs).unref();
  }
}

/**
 * A forced collection would stop this thread for seconds on a busy machine, and a node would lose its lease. A measurement of the heap
 * makes V8 begin an incremental collection within 20 s, and resolves at its end.
 */
async function collectIncrementally(): Promise<void> {
  await withoutWarnings(() => measureMemory());
}

/** Stops this thread for a whole collection. */
export function freeUnusedMemory(): void {
  collectGarbage ??= exposeCollector();
  collectGarbage?.({ type: 'major', execution: 'sync' });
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
  try {
    withoutWarnings(() => {
      const { dlopen } = process.getBuiltinModule('node:ffi') as unknown as ForeignFunctions;
      dlopen('libc.so.6', { malloc_trim: { arguments: ['u64'], return: 'i32' } }).functions.malloc_trim(0n);
    });
  } catch {
    // An earlier version of Node, or another C library. The memory is used again when databases are opened.
  }
}

/** Uses an experimental function without the warning that Node.js would print. */
function withoutWarnings<Result>(action: () => Result): Result {
  const { emitWarning } = process;
  process.emitWarning = () => {};
  try {
    return action();
  } finally {
    process.emitWarning = emitWarning;
  }
}
