/**
 * Entry of a worker thread that reads whole databases for the node: it answers requests about pinned snapshots for comparisons, and hashes
 * files. Each use is a *session*. Every request is short, so that many sessions can share the thread.
 */
import { createHash, type Hash } from 'node:crypto';
import { parentPort } from 'node:worker_threads';
import { asQuorateError, assertInvariant, QuorateError } from '../errors/interface.ts';
import { lowerThreadPriority, readDescriptorSync } from '../runtime/interface.ts';
import { type PinnedSnapshot, SnapshotConnection } from '../sqlite/interface.ts';
import type { SessionAnswer, SessionMessage, SessionRequest } from './background-sessions.ts';

interface Session {
  connection?: SnapshotConnection;
  snapshot?: PinnedSnapshot;
  hash?: Hash;
}

const hashBufferBytes = 1024 * 1024;

assertInvariant(parentPort !== null, 'this file runs in a worker thread');
const port = parentPort;
const sessions = new Map<number, Session>();
let hashBuffer: Buffer | undefined;

function pinnedSnapshotOf({ snapshot }: Session): PinnedSnapshot {
  assertInvariant(snapshot !== undefined, 'questions come after the snapshot was pinned');
  return snapshot;
}

function hashOf(session: Session): Hash {
  session.hash ??= createHash('sha256');
  return session.hash;
}

/** The descriptor belongs to another thread, which closes it after the session. */
function hashPart(hash: Hash, descriptor: number, fromBytes: number, toBytes: number): void {
  hashBuffer ??= Buffer.allocUnsafeSlow(hashBufferBytes);
  for (let offset = fromBytes; offset < toBytes;) {
    const count = readDescriptorSync(descriptor, hashBuffer.subarray(0, toBytes - offset), offset);
    if (count === 0) {
      throw new QuorateError('IO_ERROR', `cannot hash the file: it ends after ${offset} bytes`);
    }
    hash.update(hashBuffer.subarray(0, count));
    offset += count;
  }
}

function handleRequest(session: Session, message: SessionRequest): unknown {
  switch (message.call) {
    case 'open':
      session.connection = SnapshotConnection.open(message.request.file, message.request);
      return undefined;
    case 'pin':
      assertInvariant(session.connection !== undefined, 'the file was opened before');
      session.snapshot = session.connection.pin();
      return session.snapshot.txId;
    case 'lowerPriority':
      return lowerThreadPriority();
    case 'digest':
      return pinnedSnapshotOf(session).continueDigest();
    case 'overview':
      return pinnedSnapshotOf(session).overview();
    case 'ranges': {
      const { table, after, limits } = message.request;
      return pinnedSnapshotOf(session).splitIntoRanges(table, after, limits);
    }
    case 'measure':
      return pinnedSnapshotOf(session).digestRanges(message.request.table, message.request.ranges);
    case 'rows':
      return pinnedSnapshotOf(session).rows(message.request.table, message.request.range, message.request.limits);
    case 'hashPart': {
      const { descriptor, fromBytes, toBytes } = message.request;
      return hashPart(hashOf(session), descriptor, fromBytes, toBytes);
    }
    case 'endHash':
      return Uint8Array.from(hashOf(session).digest());
    case 'close':
      return session.connection?.[Symbol.dispose]();
  }
}

port.on('message', (message: SessionMessage) => {
  const { id, sessionId } = message;
  const session = sessions.get(sessionId) ?? {};
  if (message.call === 'close') {
    sessions.delete(sessionId);
  } else {
    sessions.set(sessionId, session);
  }
  let answer: SessionAnswer;
  try {
    answer = { id, value: handleRequest(session, message) };
  } catch (error) {
    answer = { id, error: asQuorateError(error).serialize() };
  }
  port.postMessage(answer);
});
