import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultReplicationLimits } from '../../config/interface.ts';
import { DirectPositions, type ReplicationSource } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { ExportTxResponse } from '../../proto/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { latestOperation } from '../../sqlite/interface.ts';
import { Exporter } from '../exporter.ts';
import { lingerMs } from '../limits.ts';

const databaseId = Buffer.alloc(16, 1);
const nothing = { txId: 0, term: 0, hash: Buffer.alloc(32) };
const secret = Buffer.alloc(32, 7);
const settled = () => new Promise((resolve) => setImmediate(resolve));

/** An upstream for whose only replica clients wait, and what it sends over gRPC. The test does what the writer would. */
class Upstream {
  /** First and last transaction of each message. */
  readonly sent: string[] = [];
  readonly offers: number[] = [];
  links: DirectPositions[] = [];
  endedBy: string | undefined;
  #tip = 0;
  #awaited = 1;
  #nowMs = 0;
  readonly #wakes: (() => void)[] = [];
  readonly exporter: Exporter;
  readonly #session: ReturnType<Exporter['accept']>;

  constructor(acceptsDirect = true) {
    const source: Partial<ReplicationSource> = {
      databaseId,
      role: 'primary',
      exportableTxId: () => this.#tip,
      awaitedCount: () => this.#awaited,
      positions: () => ({ tip: this.#tip, durable: this.#tip, commit: this.#tip, applied: this.#tip, term: 3 }),
      awaitedAcks: () => (this.#awaited > 0 ? { durable: true, applied: false } : undefined),
      read: async (firstTxId) => ({ bytes: Buffer.from([firstTxId]), firstTxId, lastTxId: this.#tip }),
      subscribe: (listener) => {
        this.#wakes.push(listener);
        return () => {};
      },
      tipBytes: () => this.#tip,
      bytesAt: async (txId) => txId,
      truncationCount: () => 0,
      firstTxId: () => 1,
      acknowledge: () => {},
      connected: () => {},
      retainLogForReplica: () => {},
      logBytes: () => 0,
      databaseBytes: () => 0,
      ackMembers: () => [],
      countsNodesOnly: () => false,
      requiresAcks: () => true,
      isPartial: () => false,
      traces: () => [],
      positionOf: async () => nothing,
      offerDirect: async ({ positions }) => {
        this.links.push(new DirectPositions(positions));
        return { port: this.links.length, secret };
      },
    };
    const runtime = createNodeRuntime();
    const clock = { ...runtime.clock, monotonicMs: () => this.#nowMs };
    const after = (_delayMs: number, action: () => void) => ({ cancel: () => {}, count: this.#wakes.push(action) });
    this.exporter = new Exporter({
      source: source as ReplicationSource,
      limits: defaultReplicationLimits,
      maxReplicas: 1,
      runtime: { ...runtime, clock, timers: { ...runtime.timers, after } },
    });
    const end = (error?: QuorateError) => {
      this.endedBy = error?.code;
    };
    const user = { name: 'ada', isNode: false, mayReplace: () => false };
    const address = () => ({ host: '127.0.0.1', port: 0 });
    this.#session = this.exporter.accept({ send: (message) => this.#note(message), end }, 'somewhere', user, address);
    this.#session.onMessage({
      message: {
        $case: 'start',
        value: {
          protocolMin: 1,
          protocolMax: 1,
          database: 'shop',
          databaseId,
          durable: nothing,
          committed: nothing,
          between: [],
          replicaId: 'node/shop',
          replicaName: 'berlin',
          promisedTerm: 0,
          httpUrl: '',
          acceptsSnapshot: false,
          latestOperation,
          acceptsDirect,
          indirectReplicas: [],
        },
      },
    });
  }

  #note({ message }: ExportTxResponse): boolean {
    if (message?.$case === 'records') {
      this.sent.push(`${message.value.records[0]}-${this.#tip}`);
    } else if (message?.$case === 'direct') {
      this.offers.push(message.value.port);
    }
    return true;
  }

  /** The writer logs a transaction, and sends it directly if it has a connection. */
  async write(link?: DirectPositions): Promise<void> {
    this.#tip += 1;
    link?.set('sent', this.#tip);
    await this.wake();
  }

  async wake(afterMs = 0): Promise<void> {
    this.#nowMs += afterMs;
    for (const action of [...this.#wakes]) {
      action();
    }
    await settled();
  }

  /** The replica acknowledges a transaction over gRPC. */
  async confirm(txId: number): Promise<void> {
    this.#session.onMessage({ message: { $case: 'acknowledgement', value: { durableTxId: txId, appliedTxId: 0 } } });
    await settled();
  }

  /** Nobody waits for replicas any more. */
  rest(): void {
    this.#awaited = 0;
  }

  end(): void {
    this.exporter.close(new QuorateError('CANCELLED', 'the test ends'));
  }
}

/** An upstream whose replica has accepted an offer and has the first transaction. */
async function connected() {
  const upstream = new Upstream();
  await settled();
  await upstream.write();
  await upstream.confirm(1);
  const [link = assert.fail('there is no offer')] = upstream.links;
  assert.deepEqual([upstream.sent, upstream.offers, link.get('confirmed')], [['1-1'], [1], 1]);
  link.open();
  return { upstream, link };
}

test('what a replica gets directly is not sent over gRPC, where it may acknowledge it', async () => {
  const { upstream, link } = await connected();
  await upstream.write(link);
  await upstream.write(link);
  await upstream.confirm(3);
  assert.deepEqual([upstream.sent, upstream.endedBy], [['1-1'], undefined]);
  assert.equal(upstream.exporter.status()[0]?.sentTxId, 3);
  await upstream.confirm(4);
  assert.equal(upstream.endedBy, 'PROTOCOL_ERROR');
});

test('gRPC sends again what the connection has lost, and no more than that', async () => {
  const { upstream, link } = await connected();
  await upstream.write(link);
  link.set('durable', 2);
  await upstream.write(link);
  await upstream.write(link);
  link.end();
  await upstream.wake();
  assert.deepEqual(upstream.sent, ['1-1', '3-4']);
  await upstream.confirm(4);
  assert.equal(upstream.endedBy, undefined);
  upstream.end();
});

test('gRPC waits until everything that was sent directly is acknowledged', async () => {
  const { upstream, link } = await connected();
  await upstream.write(link);
  upstream.rest();
  await upstream.write();
  await upstream.wake(lingerMs);
  assert.deepEqual(upstream.sent, ['1-1']);
  link.set('durable', 2);
  await upstream.wake(lingerMs);
  assert.deepEqual(upstream.sent, ['1-1', '3-3']);
  upstream.end();
});

test('a connection ends before other replicas can count, and is offered again later', async () => {
  const { upstream, link } = await connected();
  upstream.exporter.suspendCountingAcks();
  assert.ok(link.hasEnded);
  await upstream.write();
  await upstream.wake(60_000);
  assert.equal(upstream.offers.length, 1);
  upstream.exporter.resumeCountingAcks();
  await upstream.write();
  assert.equal(upstream.offers.length, 2);
  upstream.end();
});

test('replicas that do not know direct connections are offered none', async () => {
  const upstream = new Upstream(false);
  await settled();
  await upstream.write();
  assert.deepEqual([upstream.sent, upstream.offers], [['1-1'], []]);
  upstream.end();
});
