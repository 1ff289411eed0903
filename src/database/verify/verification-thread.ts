/**
 * Entry of the worker thread that compares a database with another copy. It pins one snapshot at a time, and answers requests for its
 * tables, the hashes of key ranges (`ranges`, `measure`) and rows.
 */
import { parentPort } from 'node:worker_threads';
import { asQuorateError, assertInvariant } from '../../errors/interface.ts';
import { lowerThreadPriority } from '../../runtime/interface.ts';
import { type PinnedSnapshot, SnapshotConnection } from '../../sqlite/interface.ts';
import type { VerificationAnswer, VerificationRequest } from './verifications.ts';

assertInvariant(parentPort !== null, 'this file runs in a worker thread');
const port = parentPort;
/** A thread that reads a small database keeps its priority, so that it can be reused. */
let isSmallDatabase = false;
let connection: SnapshotConnection | undefined;
let snapshot: PinnedSnapshot | undefined;

function requirePinnedSnapshot(): PinnedSnapshot {
  assertInvariant(snapshot !== undefined, 'questions come after the snapshot was pinned');
  return snapshot;
}

function handleRequest(message: VerificationRequest): unknown {
  switch (message.call) {
    case 'open':
      isSmallDatabase = message.start.isSmall;
      connection = SnapshotConnection.open(message.start.file);
      return undefined;
    case 'pin':
      assertInvariant(connection !== undefined, 'the file was opened before');
      snapshot = connection.pin();
      return snapshot.txId;
    case 'close':
      connection?.[Symbol.dispose]();
      connection = undefined;
      snapshot = undefined;
      return undefined;
    case 'digest':
      // Hashes the next part of the content; the answer is undefined until the digest is complete.
      return requirePinnedSnapshot().continueDigest();
    case 'overview':
      return requirePinnedSnapshot().overview();
    case 'ranges':
      return requirePinnedSnapshot().splitIntoRanges(
        message.request.table,
        message.request.after,
        message.request.limits,
      );
    case 'measure':
      return requirePinnedSnapshot().digestRanges(message.request.table, message.request.ranges);
    case 'rows':
      return requirePinnedSnapshot().rows(message.request.table, message.request.range, message.request.limits);
  }
}

port.on('message', (message: VerificationRequest) => {
  let reply: VerificationAnswer;
  try {
    reply = { id: message.id, value: handleRequest(message) };
  } catch (error) {
    reply = { id: message.id, error: asQuorateError(error).serialize() };
  }
  port.postMessage(reply);
  if (message.call === 'pin' && !isSmallDatabase) {
    // The writer was blocked until now; from here on, writers and readers have priority.
    lowerThreadPriority();
  }
});
