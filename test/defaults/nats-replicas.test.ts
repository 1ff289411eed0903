/** Delivery to a NATS stream with replicas, whose leader notes the id of a message before it decides whether to store it. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { type JetStreamManager, jetstreamManager } from '@nats-io/jetstream';
import { connect, type NatsConnection } from '@nats-io/transport-node';
import { NatsSink } from '../../src/cli/changes/nats-sink.ts';
import type { Message } from '../../src/cli/changes/sink.ts';
import { natsMissing, startNatsCluster } from '../changes/nats-server.ts';
import { until } from '../until.ts';

const resources = new AsyncDisposableStack();
let url: string;
let connection: NatsConnection;
let manager: JetStreamManager;

before(async () => {
  if (!natsMissing) {
    url = await startNatsCluster(resources);
    connection = await connect({ servers: url });
    resources.defer(() => connection.close());
    manager = await jetstreamManager(connection, { checkAPI: false, timeout: 2_000 });
  }
});

after(() => resources.disposeAsync());

/** Creates a stream with three replicas as soon as the cluster has elected its leader. */
async function openSink(stream: string): Promise<NatsSink> {
  await until('the cluster has created the stream', () =>
    manager.streams.add({ name: stream, subjects: [stream], num_replicas: 3 }).then(
      () => true,
      () => false,
    ),
  );
  return await NatsSink.open({ url, stream, subject: stream });
}

function messages(sender: string, count: number): Message[] {
  return Array.from({ length: count }, (_, i) => ({ id: `${sender}-${i}`, json: `${sender} ${i}` }));
}

async function storedIn(stream: string): Promise<string[]> {
  const { state } = await manager.streams.info(stream);
  const stored: string[] = [];
  for (let seq = 1; seq <= state.last_seq; seq += 1) {
    // A refused message can leave a gap in the numbers.
    const message = await manager.streams.getMessage(stream, { seq });
    stored.push(...(message === null ? [] : [message.string()]));
  }
  return stored;
}

test('a stream with replicas has each message once and in order beside another publisher', {
  skip: natsMissing,
}, async () => {
  await using shop = await openSink('SHARED');
  await using wiki = await NatsSink.open({ url, stream: 'SHARED', subject: 'SHARED' });
  const requests = connection.subscribe('SHARED');
  await connection.flush();
  await shop.send(messages('shop', 3));
  await wiki.send(messages('wiki', 1));
  // After a restart, both repeat messages. The first new one then does not follow its predecessor directly.
  await Promise.all([shop.send(messages('shop', 50)), wiki.send(messages('wiki', 50))]);
  const stored = await storedIn('SHARED');
  for (const sender of ['shop', 'wiki']) {
    const expected = messages(sender, 50).map(({ json }) => json);
    assert.deepEqual(
      stored.filter((json) => json.startsWith(sender)),
      expected,
    );
  }
  // Servers before 2.10.14 forget a message that they refuse for its predecessor, so only the requests show the risk there.
  const drained = requests.drain();
  for await (const { headers } of requests) {
    assert.equal(headers?.has('Nats-Expected-Last-Msg-Id'), false);
  }
  await drained;
});

test('a message whose id the leader has only noted does not count as stored', { skip: natsMissing }, async () => {
  await using sink = await openSink('NOTED');
  const refused = { msgID: 'shop-0', expect: { lastMsgID: 'another' } };
  await assert.rejects(manager.jetstream().publish('NOTED', 'shop 0', refused), /wrong last msg ID/);
  // Whether the note outlasts the refusal depends on the version of the server.
  const expected = await sink.send(messages('shop', 2)).then(
    () => ['shop 0', 'shop 1'],
    () => [],
  );
  assert.deepEqual(await storedIn('NOTED'), expected);
});
