/**
 * Buffers for log records, which can have hundreds of megabytes. A thread collects garbage only while it allocates, so every thread that
 * has handled such a record would keep its copies until it is busy again. The C library also keeps the memory of many freed chunks.
 */
import { getHeapStatistics } from 'node:v8';
import { freeUnusedMemory } from './unused-memory.ts';

/** Size from which a buffer counts as large, and the total size of such buffers that is worth a garbage collection, in bytes. */
const minLargeBytes = 1024 * 1024;
const bytesPerCollection = 64 * 1024 * 1024;

/** Above this size of the JavaScript heap, in bytes, a collection would stop the thread for too long, and none is forced. */
const maxHeapBytes = 128 * 1024 * 1024;

/** Time until the first collection after an allocation, in milliseconds. Each further one waits twice as long, up to the last. */
const firstDelayMs = 100;
const lastDelayMs = 600_000;

/** After a collection, buffers below `bytesPerCollection` cause no further one for this many times its duration. */
const restFactor = 20;

let restsUntilMs = 0;
let bytesSinceCollection = 0;
let uncollectedCount = 0;
let timer: NodeJS.Timeout | undefined;
const registry = new FinalizationRegistry<undefined>(() => {
  uncollectedCount -= 1;
});

/** Like `Buffer.allocUnsafeSlow`, but unused large buffers do not accumulate, even if the thread becomes idle. */
export function allocateBuffer(sizeBytes: number): Buffer<ArrayBuffer> {
  if (sizeBytes < minLargeBytes) {
    return Buffer.allocUnsafeSlow(sizeBytes);
  }
  bytesSinceCollection += sizeBytes;
  const isDue = bytesSinceCollection >= bytesPerCollection && performance.now() >= restsUntilMs;
  if (!isDue && sizeBytes < bytesPerCollection) {
    return Buffer.allocUnsafeSlow(sizeBytes);
  }
  bytesSinceCollection = 0;
  collectIfCheap();
  const bytes = Buffer.allocUnsafeSlow(sizeBytes);
  registry.register(bytes.buffer, undefined);
  uncollectedCount += 1;
  collectAfter(firstDelayMs);
  return bytes;
}

function collectAfter(delayMs: number): void {
  clearTimeout(timer);
  timer = setTimeout(() => {
    if (uncollectedCount > 0 && delayMs <= lastDelayMs) {
      collectIfCheap();
      collectAfter(2 * delayMs);
    }
  }, delayMs).unref();
}

function collectIfCheap(): void {
  if (getHeapStatistics().used_heap_size <= maxHeapBytes) {
    const startMs = performance.now();
    freeUnusedMemory();
    restsUntilMs = startMs + restFactor * (performance.now() - startMs);
  }
}
