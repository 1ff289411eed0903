import assert from 'node:assert/strict';
import { once } from 'node:events';
import http2 from 'node:http2';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { QuorateError } from '../errors/interface.ts';
import { errorToGrpc } from '../replication/interface.ts';
import { NodeClient } from './node-client.ts';
import { executeError } from './write-errors.ts';

function codeOf(
  sent: Pick<ServiceError, 'code' | 'details' | 'metadata'>,
  sql = 'DELETE FROM t',
  connection = { isConnected: true },
): string {
  const request = { statements: [{ sql, positional: [], named: [], exactNumbers: false }], idempotencyKey: '' };
  return executeError(Object.assign(new Error(sent.details), sent), request, connection).code;
}

test('only an error that proves that a write never started is anything but COMMIT_IN_DOUBT', () => {
  const metadata = new Metadata();
  const headers = new Metadata();
  headers.set('content-type', 'application/grpc+proto');
  const expected: readonly (readonly [code: string, grpcStatus: number, details: string, metadata?: Metadata])[] = [
    ['COMMIT_IN_DOUBT', status.INTERNAL, 'Received RST_STREAM with code 1'],
    ['COMMIT_IN_DOUBT', status.INTERNAL, 'Received RST_STREAM with code 0 (Call ended without gRPC status)'],
    ['COMMIT_IN_DOUBT', status.UNAVAILABLE, 'Connection dropped'],
    ['COMMIT_IN_DOUBT', status.UNAVAILABLE, 'read ECONNRESET'],
    ['COMMIT_IN_DOUBT', status.UNAVAILABLE, 'Received HTTP status code 502'],
    ['COMMIT_IN_DOUBT', status.CANCELLED, 'Call cancelled'],
    ['COMMIT_IN_DOUBT', status.DEADLINE_EXCEEDED, 'Deadline exceeded'],
    ['COMMIT_IN_DOUBT', status.RESOURCE_EXHAUSTED, 'Received message larger than max (9 vs 5)'],
    ['MESSAGE_TOO_LARGE', status.RESOURCE_EXHAUSTED, 'Received message larger than max (9 vs 5)', headers],
    ['NOT_IMPLEMENTED', status.UNIMPLEMENTED, 'The server does not implement the method', headers],
    ['UNAVAILABLE', status.UNAVAILABLE, 'No connection established. Last error: Error: connect ECONNREFUSED'],
    ['UNAVAILABLE', status.UNAVAILABLE, 'Name resolution failed for target dns:nowhere:1'],
    ['UNAVAILABLE', status.UNAVAILABLE, 'Stream refused by server'],
  ];
  for (const [code, grpcStatus, details, own = metadata] of expected) {
    assert.equal(codeOf({ code: grpcStatus, details, metadata: own }), code, details);
  }
  for (const code of ['UNAVAILABLE', 'CONSTRAINT_VIOLATION', 'STEPPED_DOWN'] as const) {
    assert.equal(codeOf(errorToGrpc(new QuorateError(code, 'said by the node'))), code);
  }
});

test('a read whose answer is lost is not taken for a write', () => {
  const lost = { code: status.UNAVAILABLE, details: 'Connection dropped', metadata: new Metadata() };
  for (const sql of ['SELECT 1;', ' values (1)', 'WITH a AS (SELECT 1) SELECT * FROM a']) {
    assert.equal(codeOf(lost, sql), 'UNAVAILABLE', sql);
  }
  for (const sql of ['SELECT 1; DELETE FROM t', 'WITH a AS (SELECT 1)\nINSERT INTO t SELECT * FROM a']) {
    assert.equal(codeOf(lost, sql), 'COMMIT_IN_DOUBT', sql);
  }
});

test('ENHANCE_YOUR_CALM proves that a write never started only if its connection lasts', () => {
  const details = 'Bandwidth exhausted or memory limit exceeded';
  const reset = { code: status.RESOURCE_EXHAUSTED, details, metadata: new Metadata() };
  assert.equal(codeOf(reset, 'DELETE FROM t', { isConnected: true }), 'OVERLOADED');
  assert.equal(codeOf(reset, 'SELECT 1', { isConnected: true }), 'OVERLOADED');
  assert.equal(codeOf(reset, 'DELETE FROM t', { isConnected: false }), 'COMMIT_IN_DOUBT');
  assert.equal(codeOf(reset, 'SELECT 1', { isConnected: false }), 'UNAVAILABLE');
});

test('a write is in doubt if a server that has read it closes the connection with ENHANCE_YOUR_CALM', async (t) => {
  const server = http2.createServer().listen(0, '127.0.0.1');
  t.after(() => server.close());
  server.on('stream', (stream: http2.ServerHttp2Stream) => {
    stream.on('error', () => {});
    stream.resume().once('end', () => stream.session?.goaway(http2.constants.NGHTTP2_ENHANCE_YOUR_CALM));
  });
  await once(server, 'listening');
  using client = new NodeClient({ host: '127.0.0.1', port: (server.address() as AddressInfo).port });
  await assert.rejects(client.execute('shop', [{ sql: 'DELETE FROM t' }]), {
    code: 'COMMIT_IN_DOUBT',
    message: /too many calls or cancellations/,
  });
});
