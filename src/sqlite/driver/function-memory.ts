/**
 * Limits the memory that calls of SQL functions leave behind. node:sqlite calls them without a handle scope of their own, so every argument
 * and result stays reachable until the method that runs the statement returns: for a sort, an aggregate or a write, after the last row.
 *
 * The bytes of a blob can be taken from its object, and equal texts can share theirs. Nothing frees the rest, so a statement fails before
 * that fills the heap, which would abort the process.
 */
import process from 'node:process';
import { getHeapStatistics } from 'node:v8';
import { QuorateError } from '../../errors/interface.ts';
import { freeUnusedMemory } from '../../runtime/interface.ts';
import { recordingError } from './built-in-errors.ts';

/** Shorter values take less memory than the objects around them. */
const minBlobBytes = 256;
const minTextLength = 64;

/** What a value takes on the heap besides its content. */
const blobObjectBytes = 200;
const otherObjectBytes = 24;

/** The texts that are compared with each new one. */
const maxRecentTexts = 16;
const maxRecentTextLength = 2 * 1024 * 1024;

/** How often a text must recur before it is shared. One that belongs to a single row recurs a few times, such as in the result. */
const minRepetitions = 32;

/** V8 may give up when four fifths of the heap survive its collections. */
const maxHeapBytes = 0.75 * oldGenerationLimitBytes();
const bytesPerHeapCheck = maxHeapBytes / 48;

const recentTexts: { readonly text: string; repetitions: number }[] = [];
const propertyNames: Record<string, true> = Object.create(null);
let resultBuffer: WeakRef<Uint8Array> | undefined;
let uncheckedBytes = 0;
let heapBytesAtCheck = 0;

/**
 * Wraps a callback that SQLite calls for each row. The wrapper throws QUERY_TOO_LARGE if the heap is about to fill.
 * @param keepsBlobs whether the callback may use its arguments after it has returned. Otherwise blobs are freed at once, which is faster
 */
export function releasingValues<Values extends readonly unknown[], Result>(
  call: (...values: Values) => Result,
  { keepsBlobs }: { readonly keepsBlobs: boolean },
): (...values: Values) => Result {
  return (...values) => {
    if (uncheckedBytes > bytesPerHeapCheck) {
      requireFreeHeap();
    }
    const given = keepsBlobs && values.some(ownsLargeBuffer) ? values.map(collectable) : values;
    const result = inResultBuffer(call(...(given as Values)));
    for (const value of values) {
      if (ownsLargeBuffer(value)) {
        value.buffer.transfer(0);
      }
      retain(value);
    }
    retain(result);
    return result as Result;
  };
}

function ownsLargeBuffer(value: unknown): value is Uint8Array<ArrayBuffer> {
  return value instanceof Uint8Array && value.length >= minBlobBytes && value.length === value.buffer.byteLength;
}

/** Moves the bytes of a blob to an object that node:sqlite does not hold. */
function collectable(value: unknown): unknown {
  return ownsLargeBuffer(value) ? new Uint8Array(value.buffer.transfer()) : value;
}

/** SQLite copies a result before the next call, so all blobs can pass through one buffer. */
function inResultBuffer(result: unknown): unknown {
  if (!(result instanceof Uint8Array) || result.buffer.byteLength < minBlobBytes) {
    return result;
  }
  let buffer = resultBuffer?.deref();
  if (buffer === undefined || buffer.length < result.length) {
    buffer = new Uint8Array(Math.max(result.length, 2 * (buffer?.length ?? minBlobBytes)));
    resultBuffer = new WeakRef(buffer);
  }
  buffer.set(result);
  return buffer.subarray(0, result.length);
}

/** Counts what stays on the heap of a value that node:sqlite holds, after sharing a repeated text. */
function retain(value: unknown): void {
  uncheckedBytes += value instanceof Uint8Array ? blobObjectBytes : otherObjectBytes;
  if (typeof value === 'string' && !shareIfRepeated(value)) {
    uncheckedBytes += value.length;
  }
}

/**
 * V8 stores each property name once, and shrinks a string that is used as one to a reference to that copy. Only repeated texts are worth
 * it: V8 hashes a long string by its length, so many different ones would collide.
 */
function shareIfRepeated(text: string): boolean {
  if (text.length < minTextLength || text.length > maxRecentTextLength) {
    return false;
  }
  const index = recentTexts.findIndex((one) => one.text === text);
  const [recent = { text, repetitions: 0 }] = index < 0 ? [] : recentTexts.splice(index, 1);
  if (recentTexts.push(recent) > maxRecentTexts) {
    recentTexts.shift();
  }
  recent.repetitions += 1;
  if (recent.repetitions < minRepetitions) {
    return false;
  }
  propertyNames[text] = true;
  delete propertyNames[text];
  return true;
}

/** A heap that is nearly full but does not grow with the calls holds the program's own data, which is no reason to fail. */
const requireFreeHeap = recordingError((): void => {
  const toleratedBytes = Math.max(maxHeapBytes, heapBytesAtCheck + bytesPerHeapCheck / 4);
  uncheckedBytes = 0;
  if (getHeapStatistics().used_heap_size > toleratedBytes) {
    freeUnusedMemory();
  }
  heapBytesAtCheck = getHeapStatistics().used_heap_size;
  if (heapBytesAtCheck > toleratedBytes) {
    throw new QuorateError(
      'QUERY_TOO_LARGE',
      'the values of SQL functions in this statement would fill the JavaScript heap',
      {
        hint: 'Process fewer rows in each statement, or pass blobs instead of texts. Store vectors with vector32().',
      },
    );
  }
});

/** The limit that V8 reports includes the young generation, which is a large part of it only if a flag has lowered the rest. */
function oldGenerationLimitBytes(): number {
  const flags = [process.env['NODE_OPTIONS'], ...process.execArgv].join(' ');
  const mebibytes = Number(/.*--max[-_]old[-_]space[-_]size=(\d+)/.exec(flags)?.[1]) || Number.POSITIVE_INFINITY;
  return Math.min(mebibytes * 1024 * 1024, getHeapStatistics().heap_size_limit);
}
