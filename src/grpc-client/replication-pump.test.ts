import assert from 'node:assert/strict';
import { PassThrough } from 'node:stream';
import { test } from 'node:test';
import { type ErrorCode, QuorateError } from '../errors/interface.ts';
import { errorToGrpc } from '../replication/interface.ts';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import type { NodeClient } from './node-client.ts';
import { ReplicationPump } from './replication-pump.ts';

/** A connection to a node whose streams fail with `code`. */
function failing(code: ErrorCode): NodeClient {
  const open = () => {
    const stream = Object.assign(new PassThrough({ objectMode: true }), { cancel: () => {} });
    stream.once('resume', () => stream.emit('error', errorToGrpc(new QuorateError(code, 'no'))));
    return stream;
  };
  return { openExportTx: open, openReplicateTx: open, [Symbol.dispose]: () => {} } as unknown as NodeClient;
}

/** The first two errors of a pump that connects like this. */
async function attemptsWith(connect: () => Promise<NodeClient>): Promise<string[]> {
  const seen: string[] = [];
  const stop = new AbortController();
  const end = { database: 'shop', connect };
  const pump = new ReplicationPump({
    from: end,
    to: end,
    runtime: createNodeRuntime(nullLogger),
    backoffInitialMs: 1,
    backoffMaxMs: 1,
    onState: (state) => {
      if (state.kind === 'backing-off' && seen.push('retry') === 2) {
        stop.abort();
      }
    },
  });
  await pump.run(stop.signal).catch((error: QuorateError) => seen.push(error.code));
  return seen;
}

test('the external replicator ends with errors that only an administrator can fix, and retries all others', async () => {
  const permanent = ['SQL_ERROR', 'CONSTRAINT_VIOLATION', 'REPLICATION_LOOP', 'TLS_FAILED', 'WRONG_ROLE'] as const;
  for (const code of permanent) {
    assert.deepEqual(await attemptsWith(async () => failing(code)), [code]);
  }
  for (const code of ['UNAVAILABLE', 'DATABASE_UNLOADED', 'LEASE_LOST', 'IO_ERROR', 'STALE_TERM'] as const) {
    assert.deepEqual(await attemptsWith(async () => failing(code)), ['retry', 'retry'], code);
  }
});

test('the external replicator ends when a file of its own machine is missing, and retries when it cannot connect', async () => {
  const throwing = (code: ErrorCode) => () => Promise.reject(new QuorateError(code, 'no'));
  assert.deepEqual(await attemptsWith(throwing('IO_ERROR')), ['IO_ERROR']);
  assert.deepEqual(await attemptsWith(throwing('UNAVAILABLE')), ['retry', 'retry']);
});
