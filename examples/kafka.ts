/** Publishes changes to Kafka, with a topic for each table: `KAFKA_BROKERS=127.0.0.1:9092 npm run example -- kafka`. */
import { Producer, stringSerializers } from '@platformatic/kafka';
import { type Change, Quorate } from 'quorate';
import { temporaryFolder } from './temporary-folder.ts';

using folder = temporaryFolder();
await using quorate = await Quorate.open({ directory: folder.path });
const db = await quorate.openOrCreate('shop');
await db.run('CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT)');

const producer = new Producer({
  clientId: 'shop',
  bootstrapBrokers: (process.env['KAFKA_BROKERS'] ?? '127.0.0.1:9092').split(','),
  serializers: stringSerializers,
  autocreateTopics: true,
});

interface Product {
  readonly id: number;
  readonly name: string;
}

/** Kafka keeps the order of messages with the same key, and a compacted topic only the last one. */
function messagesFor(change: Change<Product>) {
  const { before, after, source } = change;
  const topic = `shop.${source.table}`;
  if (change.op === 't') {
    // The table was dropped, renamed or repaired, so readers of the topic must not rely on its earlier messages.
    return [{ topic, key: 'table', value: JSON.stringify(change) }];
  }
  // An UPDATE can change the key. Then the old one is deleted, too.
  const deleted = before !== null && before.id !== after?.id ? [String(before.id)] : [];
  return [
    ...deleted.flatMap((key) => [
      { topic, key, value: JSON.stringify({ ...change, op: 'd', after: null }) },
      // A message without a value removes the key from a compacted topic.
      { topic, key },
    ]),
    ...(after === null ? [] : [{ topic, key: String(after.id), value: JSON.stringify(change) }]),
  ];
}

/** @param count number of transactions after which this example ends. Yours continues. */
async function publishChanges(after: string, count: number): Promise<void> {
  let published = 0;
  // The database stores the position of the consumer, which continues there after a restart.
  for await (const { changes } of db.changes<Product>({ after, consumer: 'kafka' })) {
    await producer.send({ messages: changes.flatMap(messagesFor) });
    published += 1;
    if (published === count) {
      return;
    }
  }
}

const publishing = publishChanges(db.position(), 2);
await db.run("INSERT INTO product VALUES (1, 'Teapot'), (2, 'Cup')");
await db.run('UPDATE product SET id = 3 WHERE id = 2');
await publishing;
await producer.close();
