import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultReplicationLimits } from '../../config/interface.ts';
import {
  decodeDirectAck,
  encodeDirectRecords,
  type FrameListener,
  type ReplicationSink,
  secretHalfBytes,
} from '../../database/interface.ts';
import { genesisHash, RecordEncoder } from '../../log/interface.ts';
import type { ExportTxRequest, ExportTxResponse } from '../../proto/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { ReplicaSession } from '../replica-session.ts';

const databaseId = Buffer.alloc(16, 1);
const hash = Buffer.from(genesisHash(databaseId));
const secret = Buffer.from(Array.from({ length: 2 * secretHalfBytes }, (_, i) => i));
const settled = () => new Promise((resolve) => setImmediate(resolve));

/** Consecutive records; their hashes are wrong. */
function recordsOf(firstTxId: number, lastTxId = firstTxId): Buffer {
  const encoder = new RecordEncoder({ txId: firstTxId - 1, term: 1, hash });
  for (let txId = firstTxId; txId <= lastTxId; txId += 1) {
    const fields = { txId, term: 1, timeMs: 1, timeCounter: 0, origin: 1n, schemaHash: 1n };
    encoder.add({ ...fields, operations: Buffer.from([txId]) });
  }
  return Buffer.from(encoder.bytes);
}

/** A replica that follows over gRPC and has accepted an offer. Its log is durable when the test says so. */
class Replica {
  /** Transactions that were logged, by number. */
  readonly logged: number[] = [];
  /** What it acknowledges over gRPC, and directly. */
  readonly confirmed: number[] = [];
  readonly direct: number[] = [];
  readonly proofs: Uint8Array[] = [];
  promisedTerm = 0;
  endedBy: string | undefined;
  isConnected = false;
  #durable = 0;
  #moved = () => {};
  #listener: FrameListener | undefined;
  readonly #session: ReplicaSession;

  private constructor() {
    const positions = () => ({ tip: this.#durable, durable: this.#durable, commit: 0, applied: 0, term: 1 });
    const nothing = { txId: 0, term: 0, hash };
    const sink = {
      databaseId,
      positions,
      unappliedBytes: () => 0,
      promisedTerm: () => this.promisedTerm,
      commitTo: () => {},
      logEnds: async () => ({ durable: nothing, committed: nothing, between: [] }),
      initialize: async () => {},
      append: async (records: Uint8Array) => {
        const view = Buffer.from(records);
        for (let offset = 0; offset < view.length; offset += view.readUInt32LE(offset)) {
          this.logged.push((this.logged.at(-1) ?? 0) + 1);
        }
      },
      subscribe: (listener: () => void) => {
        this.#moved = listener;
        return () => {};
      },
      failure: () => undefined,
    } as unknown as ReplicationSink;
    this.#session = new ReplicaSession({
      sink,
      database: 'shop',
      runtime: createNodeRuntime(),
      limits: defaultReplicationLimits,
      identity: { replicaId: 'node/shop', replicaName: 'berlin' },
      openDirect: (_offer, listener) => {
        this.#listener = listener;
        this.isConnected = true;
        return { send: (frame) => this.#sent(frame), end: () => this.cut() };
      },
      onEnd: (error) => {
        this.endedBy = error?.code;
      },
    });
  }

  static async follow(): Promise<Replica> {
    const replica = new Replica();
    const send = ({ message }: ExportTxRequest) => {
      if (message?.$case === 'acknowledgement') {
        replica.confirmed.push(message.value.durableTxId);
      }
      return true;
    };
    await replica.#session.start({ send, end: () => {}, pause: () => {}, resume: () => {} });
    const heartbeat = { tipTxId: 0, commitTxId: 0, term: 1, clockMs: 0, unsentBytes: 0, counts: true };
    const from = { txId: 0, term: 0, hash };
    await replica.hear({ $case: 'started', value: { protocol: 1, databaseId, term: 1, from, heartbeat } });
    await replica.hear({ $case: 'direct', value: { port: 1, secret, term: 1 } });
    return replica;
  }

  #sent(frame: Uint8Array): void {
    if (this.proofs.length === 0) {
      this.proofs.push(frame);
    } else {
      this.direct.push(decodeDirectAck(frame));
    }
  }

  async hear(message: NonNullable<ExportTxResponse['message']>): Promise<void> {
    this.#session.onMessage({ message });
    await settled();
  }

  overGrpc(records: Buffer): Promise<void> {
    const awaited = { durable: true, applied: false };
    return this.hear({ $case: 'records', value: { records, more: false, traces: [], commitTxId: 0, awaited } });
  }

  /** A frame arrives. One that is refused ends the connection, as with sockets. */
  async directly(frame: Uint8Array): Promise<void> {
    try {
      this.#listener?.onFrame(frame);
    } catch {
      this.cut();
    }
    await settled();
  }

  records(firstTxId: number, lastTxId?: number): Promise<void> {
    return this.directly(encodeDirectRecords({ commitTxId: 0, traces: [], records: recordsOf(firstTxId, lastTxId) }));
  }

  cut(): void {
    if (this.isConnected) {
      this.isConnected = false;
      this.#listener?.onEnd();
    }
  }

  sync(txId: number): void {
    this.#durable = txId;
    this.#moved();
  }

  end(): void {
    this.#session.end();
  }
}

const proof = secret.subarray(secretHalfBytes);

test('a replica acknowledges directly what has arrived directly, once it is durable', async () => {
  const replica = await Replica.follow();
  assert.deepEqual(replica.proofs, [secret.subarray(0, secretHalfBytes)]);
  await replica.directly(proof);
  await replica.records(1);
  assert.deepEqual(replica.direct, []);
  replica.sync(1);
  assert.deepEqual([replica.direct, replica.confirmed], [[1], [0]]);
  await replica.overGrpc(recordsOf(2));
  replica.sync(2);
  assert.deepEqual([replica.direct, replica.confirmed], [[1], [0, 2]]);
  await replica.records(3);
  replica.sync(3);
  assert.deepEqual(replica.direct, [1, 3]);
  await replica.records(4, 5);
  replica.sync(4);
  assert.deepEqual(replica.direct, [1, 3, 4], 'the last one is not on disk yet');
  replica.end();
});

test('a record that arrives twice is logged once', async () => {
  const replica = await Replica.follow();
  await replica.directly(proof);
  await replica.records(1, 2);
  await replica.records(1, 2);
  await replica.records(2, 3);
  await replica.overGrpc(recordsOf(2, 4));
  assert.deepEqual(replica.logged, [1, 2, 3, 4]);
  assert.ok(replica.isConnected);
  replica.end();
});

test('a replica does not go on over a gap: it waits for gRPC', async () => {
  const replica = await Replica.follow();
  await replica.directly(proof);
  await replica.records(1);
  await replica.records(3);
  assert.ok(!replica.isConnected);
  assert.deepEqual(replica.logged, [1]);
  await replica.overGrpc(recordsOf(2, 3));
  assert.deepEqual([replica.logged, replica.endedBy], [[1, 2, 3], undefined]);
  replica.end();
});

test('what is durable after the connection was cut is acknowledged over gRPC at once', async () => {
  const replica = await Replica.follow();
  await replica.directly(proof);
  await replica.records(1);
  replica.cut();
  replica.sync(1);
  assert.deepEqual([replica.direct, replica.confirmed], [[], [0, 1]]);
  replica.end();
});

test('a replica takes nothing from a stranger at the port of its upstream', async () => {
  for (const frame of [secret.subarray(0, secretHalfBytes), Buffer.alloc(0)]) {
    const replica = await Replica.follow();
    await replica.directly(frame);
    assert.ok(!replica.isConnected);
    assert.deepEqual([replica.logged, replica.endedBy], [[], undefined]);
    replica.end();
  }
});

test('a replica that has promised a later term acknowledges nothing directly', async () => {
  const replica = await Replica.follow();
  await replica.directly(proof);
  await replica.records(1);
  replica.promisedTerm = 2;
  replica.sync(1);
  assert.deepEqual([replica.direct, replica.endedBy, replica.isConnected], [[], 'STALE_TERM', false]);
});
