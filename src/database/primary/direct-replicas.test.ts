import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { type TestContext, test } from 'node:test';
import { until } from '../../../test/until.ts';
import { genesisHash, RecordEncoder } from '../../log/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import {
  type DirectInvitation,
  DirectPositions,
  decodeDirectRecords,
  encodeDirectAck,
  type FrameChannel,
  maxFrameContentBytes,
  SocketFrames,
  secretHalfBytes,
} from '../export/direct-frames.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { noAckGoal } from './acks.ts';
import { DirectReplicas, openDirectPort } from './direct-replicas.ts';

const address = { host: '127.0.0.1', port: 0 };

/** The writer's side, with a log of one-byte transactions. */
class Upstream {
  readonly positions = new SharedPositions();
  readonly link = new DirectPositions();
  troubles = 0;
  readonly replicas = new DirectReplicas({
    runtime: createNodeRuntime(),
    positions: this.positions,
    openPort: openDirectPort,
    onAcknowledged: () => {},
    onLinkLost: () => {
      this.troubles += 1;
    },
  });

  constructor(t: TestContext) {
    t.after(() => this.replicas.close());
  }

  offer(): Promise<DirectInvitation> {
    return this.replicas.inviteReplica({ address, positions: this.link.buffer });
  }

  /** Logs a transaction, for which clients wait until `count` replicas have it. Returns whether it was sent. */
  write(count = 1): boolean {
    const txId = this.positions.get('tip') + 1;
    const encoder = new RecordEncoder({ txId: txId - 1, term: 1, hash: genesisHash(Buffer.alloc(16)) });
    const fields = { txId, term: 1, timeMs: 1, timeCounter: 0, origin: 1n, schemaHash: 1n };
    encoder.add({ ...fields, operations: Buffer.from([txId]) });
    this.positions.set('tip', txId);
    return this.replicas.send(encoder.bytes, { durable: { count, txId }, applied: noAckGoal }, []);
  }
}

/** What connects to the port. */
class Peer {
  readonly frames: Uint8Array[] = [];
  hasEnded = false;
  readonly channel: FrameChannel;

  constructor(t: TestContext, port: number) {
    const listener = {
      onFrame: (frame: Uint8Array) => void this.frames.push(frame),
      onEnd: () => {
        this.hasEnded = true;
      },
    };
    this.channel = new SocketFrames(connect({ ...address, port }), maxFrameContentBytes, () => listener);
    t.after(() => this.channel.end());
  }

  /** Connects as the replica that was invited. */
  static async replica(t: TestContext, { port, secret }: DirectInvitation): Promise<Peer> {
    const peer = new Peer(t, port);
    peer.channel.send(secret.subarray(0, secretHalfBytes));
    await until('the upstream proves itself', () => peer.frames.length === 1);
    assert.deepEqual(Buffer.from(peer.frames[0] ?? []), Buffer.from(secret.subarray(secretHalfBytes)));
    return peer;
  }
}

test('a replica gets what clients wait for, and its acknowledgement counts', async (t) => {
  const upstream = new Upstream(t);
  assert.ok(!upstream.write());
  const peer = await Peer.replica(t, await upstream.offer());
  assert.ok(!upstream.write(), 'it lacks the transactions before');
  upstream.link.set('confirmed', 2);
  assert.ok(!upstream.write(2), 'one acknowledgement is not enough');
  upstream.link.set('confirmed', 3);
  assert.ok(upstream.write());
  assert.ok(upstream.write(), 'it gets the one before on the same way');
  await until('both arrive', () => peer.frames.length === 3);
  assert.equal(decodeDirectRecords(peer.frames[2] ?? new Uint8Array()).records.length > 0, true);
  assert.equal(upstream.replicas.durableTxId, 0);
  peer.channel.send(encodeDirectAck(5));
  await until('it is acknowledged', () => upstream.replicas.durableTxId === 5);
  peer.channel.send(encodeDirectAck(4));
  peer.channel.send(encodeDirectAck(5));
  assert.ok(upstream.write());
  await until('the next one arrives', () => peer.frames.length === 4);
  assert.equal(upstream.replicas.durableTxId, 5, 'repeated and late acknowledgements change nothing');
});

test('a replica cannot acknowledge more than it was sent', async (t) => {
  const upstream = new Upstream(t);
  const peer = await Peer.replica(t, await upstream.offer());
  assert.ok(upstream.write());
  peer.channel.send(encodeDirectAck(2));
  await until('its connection ends', () => peer.hasEnded);
  assert.equal(upstream.replicas.durableTxId, 0);
  await until('the node is told', () => upstream.troubles > 0);
});

test('strangers get nothing, and do not keep the replica from connecting', async (t) => {
  const upstream = new Upstream(t);
  const invitation = await upstream.offer();
  const strangers = [Buffer.alloc(secretHalfBytes), Buffer.alloc(0), Buffer.alloc(100_000), encodeDirectAck(0)].map(
    (frame) => {
      const stranger = new Peer(t, invitation.port);
      stranger.channel.send(frame);
      return stranger;
    },
  );
  const silent = new Peer(t, invitation.port);
  await until('they are refused', () => strangers.every(({ hasEnded }) => hasEnded));
  await Peer.replica(t, invitation);
  await until('nobody else can connect any more', () => silent.hasEnded);
  const late = new Peer(t, invitation.port);
  await until('the port is closed', () => late.hasEnded);
  assert.deepEqual(
    [...strangers, silent, late].flatMap(({ frames }) => frames),
    [],
  );
});

test('nothing counts after the node has ended a connection, or the database has changed its role', async (t) => {
  for (const end of [(upstream: Upstream) => upstream.link.end(), (upstream: Upstream) => upstream.replicas.close()]) {
    const upstream = new Upstream(t);
    const peer = await Peer.replica(t, await upstream.offer());
    assert.ok(upstream.write());
    end(upstream);
    peer.channel.send(encodeDirectAck(1));
    await until('the connection ends', () => peer.hasEnded);
    assert.equal(upstream.replicas.durableTxId, 0);
    assert.ok(!upstream.write());
    await until('the node is told', () => upstream.troubles > 0);
  }
});

test('an offer that was revoked cannot be used', async (t) => {
  const upstream = new Upstream(t);
  const { port, secret } = await upstream.offer();
  upstream.link.end();
  const peer = new Peer(t, port);
  peer.channel.send(secret.subarray(0, secretHalfBytes));
  await until('it is refused', () => peer.hasEnded);
});

test('a silent replica is given up, so that gRPC sends the records again', async (t) => {
  const upstream = new Upstream(t);
  const peer = await Peer.replica(t, await upstream.offer());
  assert.ok(upstream.write());
  await until('its connection ends', () => peer.hasEnded);
  assert.ok(upstream.link.hasEnded);
  assert.equal(upstream.troubles, 1);
});
