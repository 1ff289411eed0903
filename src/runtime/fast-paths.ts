import process from 'node:process';

/** Optimizations that must not change any result. Tests run with each of them on and off (`test/paths`). */
export type FastPath =
  /** Consecutive reads share a snapshot while nothing is written. */
  | 'shared-snapshots'
  /** Lookups by unique key run on the node's thread instead of a reader process. */
  | 'node-lookups'
  /** So do other quick queries, under a time limit. */
  | 'node-queries'
  /** `quorate/client` sends repeated reads as binary messages instead of JSON. */
  | 'binary-reads'
  /** The clients of `quorate/client` that have the same credentials share their logins and connections. */
  | 'shared-connections'
  /** The writer moves to the thread of a program that uses `quorate/better-sqlite3`. */
  | 'program-writer'
  /** The writer of an application file recognizes its WAL by an open descriptor instead of `stat`. */
  | 'held-files'
  /** The first transaction of a commit batch runs without a savepoint. */
  | 'no-first-savepoint'
  /** The extension encodes the changes of statements with many rows. */
  | 'native-encoder'
  /** What was derived from a statement's text or from a schema outlasts the connection. */
  | 'thread-caches'
  /** A log that was closed cleanly opens at its recorded end, without reading its last segment. */
  | 'recorded-tail'
  /** One commit in the coordinator names all voters of an empty database, which otherwise join as learners. */
  | 'one-step-creation'
  /** A companion process ends the lease of a node that has exited, and renews that of a busy one. */
  | 'companion'
  /** The SQL that one node passes to another shares a stream. */
  | 'request-stream'
  /** The clock of a store shows that an upload has continued its backup, which otherwise takes a further request. */
  | 'store-clock'
  /** Reads and writes of objects in S3 repeat the address and headers of an earlier request, and bypass most of the AWS SDK. */
  | 'direct-s3-requests'
  /** With the output gate, an upload waits briefly for the clients that the last one has released. */
  | 'commit-delay'
  /** A node keeps recent uploads in memory: its own until it merges them, and those that it reads twice to restore itself from a bucket. */
  | 'upload-cache';

/** Names the fast paths that are switched off, separated by commas, or `all`. Threads and child processes inherit it. */
export const fastPathsVariable = 'QUORATE_FAST_PATHS_OFF';

/** Whether a fast path may be used. Reading the environment is slow, so call this when a connection opens. */
export function isFastPathOn(name: FastPath): boolean {
  const disabled = process.env[fastPathsVariable]?.split(',') ?? [];
  return !disabled.includes(name) && !disabled.includes('all');
}
