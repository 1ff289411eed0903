import process from 'node:process';
import { freeUnusedMemory } from '../src/runtime/interface.ts';

/** A text of about a megabyte that shares no memory with others, like one from a request. */
export function longText(start: string, end = ''): string {
  return Buffer.from(`${start}${'x'.repeat(1_000_000)}${end}`).toString();
}

/**
 * Megabytes of the heap that stay in use after a hundred calls. In Node.js 24, a key of a map keeps the string of which it is a slice.
 * Version 26 copies such keys, so run tests of this with the oldest supported version.
 */
export async function retainedHeapMb(action: (index: number) => unknown): Promise<number> {
  freeUnusedMemory();
  const before = process.memoryUsage().heapUsed;
  for (let index = 0; index < 100; index += 1) {
    await action(index);
  }
  freeUnusedMemory();
  return (process.memoryUsage().heapUsed - before) / 1_000_000;
}
