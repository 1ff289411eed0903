/** What an application file was like when Quorate last wrote to it. A difference shows that another program has changed it. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import * as v from 'valibot';
import { cachedByText, type FileState, fileState, nodeFileSystem as files } from '../../runtime/interface.ts';

const recordSchema = v.object({
  /** The file has at least this transaction, also without its WAL. */
  txId: v.number(),
  /** Whether the file was closed at this transaction. The close is clean for as long as the log ends there. */
  isClosed: v.boolean(),
  /** Absent if the file is known to have been changed. `changedMs` is absent while the file is being renamed. */
  state: v.optional(
    v.object({
      inode: v.number(),
      owner: v.number(),
      group: v.number(),
      mode: v.number(),
      sizeBytes: v.number(),
      modifiedMs: v.number(),
      changedMs: v.optional(v.number()),
    }),
  ),
  /** Present while the writer uses the file. A power failure, which changes `bootId`, can undo later versions of the record. */
  use: v.optional(v.object({ walInode: v.optional(v.number()), bootId: v.string(), isCheckpointing: v.boolean() })),
  /** Present once a takeover has begun to apply the end of the log to a changed file. */
  isReplaying: v.optional(v.boolean()),
  /** Present if the file was deleted, renamed or replaced while the writer had it open. */
  wasMoved: v.optional(v.boolean()),
  /** Identifies the content after a copy or a change of its owner. Absent for a large file. */
  sha256: v.optional(v.string()),
});

export type CheckpointRecord = v.InferOutput<typeof recordSchema>;

/** The record is overwritten in place, which is atomic for one disk sector, and needs no free space. */
const recordBytes = 512;

/** Maximum number of writes, a millisecond apart, until the clock of the file system has advanced. */
const maxClockPolls = 20;

const hashChunkBytes = 256 * 1024;

function recordPath(contentDirectory: string): string {
  return path.join(contentDirectory, 'checkpoint.json');
}

const parseRecord = cachedByText((text) => v.parse(recordSchema, JSON.parse(text)));

/** A missing or damaged record counts as a crash with a file that may have changed. */
export function readRecord(contentDirectory: string): CheckpointRecord {
  try {
    return parseRecord(Buffer.from(files.readFileSync(recordPath(contentDirectory))).toString());
  } catch {
    return { txId: 0, isClosed: false };
  }
}

/**
 * Stores the record. That of a closed file is durable; for an open one, the WAL is the evidence after a power failure.
 * @throws QuorateError IO_ERROR, DISK_FULL
 */
export function writeRecord(contentDirectory: string, record: CheckpointRecord): void {
  const target = recordPath(contentDirectory);
  const content = encode(record);
  using handle = files.openSync(target, files.existsSync(target) ? 'readwrite' : 'create');
  handle.writeSync(content, 0);
  if (!record.isClosed && !record.isReplaying) {
    return;
  }
  handle.syncSync();
  for (let polls = 0; polls < maxClockPolls && isRacy(contentDirectory, record); polls += 1) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT)), 0, 0, Math.min(polls, 1));
    handle.writeSync(content, 0);
  }
}

/** Adds the hash to the record of a close. That record is durable, and valid without a hash, so this needs no fsync. */
export function recordHash(contentDirectory: string, record: CheckpointRecord, sha256: string): void {
  using handle = files.openSync(recordPath(contentDirectory), 'readwrite');
  handle.writeSync(encode({ ...record, sha256 }), 0);
}

function encode(record: CheckpointRecord): Buffer {
  return Buffer.from(JSON.stringify(record).padEnd(recordBytes));
}

/** Whether a later write could have got the recorded timestamps again, as in https://git-scm.com/docs/racy-git. */
function isRacy(contentDirectory: string, { state }: CheckpointRecord): boolean {
  return (fileState(recordPath(contentDirectory))?.changedMs ?? 0) <= (state?.changedMs ?? 0);
}

/** Whether nothing has written to the file, renamed it or taken its place. No program can set the time of the last status change. */
export function hasRecordedState(
  { state: recorded }: Pick<CheckpointRecord, 'state'>,
  state: FileState | undefined,
): boolean {
  return (
    state !== undefined &&
    state.inode === recorded?.inode &&
    state.sizeBytes === recorded.sizeBytes &&
    state.modifiedMs === recorded.modifiedMs &&
    state.changedMs === (recorded.changedMs ?? state.changedMs)
  );
}

/** Whether a file that no writer has open is certainly as it was left. If not, `inspectFile` finds out more. */
export function isUntouched(contentDirectory: string, file: string): boolean {
  const record = readRecord(contentDirectory);
  const needsHash = record.sha256 !== undefined && isRacy(contentDirectory, record);
  return !needsHash && hasRecordedState(record, fileState(file)) && files.fileSizeSync(`${file}-wal`) === 0;
}

/** Closing the file ends SQLite's locks on it in this process, so no writer may have it open. */
export function hashOf(file: string): string {
  const hash = createHash('sha256');
  const chunk = Buffer.allocUnsafe(hashChunkBytes);
  using handle = files.openSync(file, 'read');
  let position = 0;
  for (let size = handle.readSync(chunk, 0); size > 0; size = handle.readSync(chunk, position)) {
    hash.update(chunk.subarray(0, size));
    position += size;
  }
  return hash.digest('hex');
}
