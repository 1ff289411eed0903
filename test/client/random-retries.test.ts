/**
 * Histories in which programs repeat writes with their keys, through crashes, full disks, refusals and missing acknowledgements: what was
 * acknowledged is there once, and what was refused is not there.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, type FollowingClient } from 'quorate/client';
import { errorCodes, isQuorateError } from '../../src/errors/interface.ts';
import { database, GroupFixture } from '../failover/group-fixture.ts';
import { checkAcknowledged, type NamedWrite } from '../histories/durability.ts';
import { assertNoViolations } from '../histories/recorder.ts';
import { RandomSource } from '../random-source.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

/** Writes by their keys, with what the program was told last about each. */
class KeyedWrites {
  readonly #told = new Map<string, NamedWrite['type']>();

  get unfinished(): string[] {
    return [...this.#told].filter(([, type]) => type !== 'ok').map(([key]) => key);
  }

  /** Sends a write, perhaps again. */
  async send(key: string, write: (key: string) => Promise<unknown>): Promise<void> {
    this.#told.set(key, 'info');
    this.#told.set(key, await write(key).then(() => 'ok' as const, outcomeOf));
  }

  /** Compares what the program knows with the keys that are stored. */
  check(stored: readonly string[]): void {
    const present = new Set(stored);
    assert.equal(present.size, stored.length, `some took effect twice: ${stored.toSorted()}`);
    const writes = [...this.#told].map(([name, type]) => ({ name, type }));
    assertNoViolations(checkAcknowledged(writes, { present, saved: new Set(), mayBeLost: new Set() }));
  }
}

function outcomeOf(error: unknown): NamedWrite['type'] {
  if (!isQuorateError(error)) {
    throw error;
  }
  // The answer to a transaction that is repeated although it was committed.
  if (error.code === 'TRANSACTION_CLOSED' && /already used this idempotency key/.test(error.message)) {
    return 'ok';
  }
  return errorCodes[error.code].outcome === 'unknown' ? 'info' : 'fail';
}

const insert = 'INSERT INTO log VALUES (?)';
const stored = async (server: ServerProcess, name: string): Promise<string[]> =>
  (await server.query(name, 'SELECT entry FROM log')).map(([entry]) => String(entry));

/** How a program writes with a key of its own. */
const ways: readonly ((db: FollowingClient, key: string) => Promise<unknown>)[] = [
  (db, key) => db.run(insert, [key], { key }),
  (db, key) => db.batch([{ sql: insert, args: [key] }], { key }),
  (db, key) => db.transaction(async (tx) => await tx.run(insert, [key]), { key }),
];

/** What refuses writes after a crash: a row that a trigger looks for, or a flag of the server. */
const refusals = ['closed', 'full disk'] as const;

test('a program that repeats its writes through crashes, full disks and refusals has each of them once', async (t) => {
  const random = new RandomSource(7);
  const fixture = new ServerFixture(t);
  let server = await fixture.start('one');
  const ports = [`--port=${server.port}`, `--http-port=${new URL(server.httpUrl).port}`];
  const restart = async (...flags: string[]) => {
    await server.stop('SIGKILL');
    server = await fixture.start('one', ...ports, ...flags);
  };
  await server.execute('defaultdb', 'CREATE TABLE log (entry TEXT)', 'CREATE TABLE closed (reason TEXT)');
  const isClosed = "WHEN EXISTS (SELECT 1 FROM closed) BEGIN SELECT RAISE(ABORT, 'closed'); END";
  await server.execute('defaultdb', `CREATE TRIGGER refusal BEFORE INSERT ON log ${isClosed}`);
  const db = await connect({
    nodes: [server.httpUrl],
    database: 'defaultdb',
    user: 'admin',
    password: adminPassword,
    limits: { attemptTimeoutMs: 2_000, timeoutMs: 60_000 },
  });
  t.after(() => db.close());
  const writes = new KeyedWrites();
  const send = (key: string) => writes.send(key, (own) => random.pick(ways)(db, own));
  for (const [round, refusal] of [...refusals, ...refusals].entries()) {
    await db.all('SELECT 1', [], { consistency: 'linearizable' });
    const { doubts } = db.status();
    const close = async () => {
      await (refusal === 'closed' ? server.execute('defaultdb', "INSERT INTO closed VALUES ('')") : undefined);
    };
    const keys = Array.from({ length: 12 }, (_, index) => `${round}/${index}`);
    let sent: Promise<void>[];
    if (round < refusals.length) {
      // None of them arrives.
      await close();
      await server.suspend();
      sent = keys.map(send);
      await until('answers are missing', () => db.status().doubts > doubts);
    } else {
      // Some are committed and lose only their answers.
      sent = keys.map(send);
      await Promise.race(sent);
    }
    await restart(...(refusal === 'full disk' ? ['--min-free-bytes=1000000GiB'] : []));
    await close();
    await Promise.all(sent);
    await (refusal === 'closed' ? server.execute('defaultdb', 'DELETE FROM closed') : restart());
    await Promise.all(writes.unfinished.filter(() => random.chance(0.7)).map(send));
    writes.check(await stored(server, 'defaultdb'));
  }
});

test('a write whose acknowledgements are missing is not reported as refused by its group', async (t) => {
  const random = new RandomSource(7);
  const fixture = new GroupFixture(t, undefined, () => ({ args: ['--group-write-wait=5s'] }));
  const [primary, ...replicas] = await fixture.group(['one', 'two', 'three']);
  const client = await primary.client();
  const acks = { level: 'quorum', acks: 0, whenShort: '', degradeAfterMs: 0, timeoutMs: 1_000 };
  await client.groups.update({ database, remove: '', clearMaxLag: false, leaseMs: 0, acks });
  await primary.execute(database, 'CREATE TABLE log (entry TEXT)');
  const writes = new KeyedWrites();
  const write = (key: string) => client.execute(database, [{ sql: insert, parameters: [key] }], { key });
  for (let round = 0; round < 2; round += 1) {
    await Promise.all(replicas.map((replica) => replica.suspend()));
    const keys = Array.from({ length: random.int(1, 4) }, (_, index) => `${round}/${index}`);
    await Promise.all(keys.map((key) => writes.send(key, write)));
    for (const replica of replicas) {
      replica.resume();
    }
    await until('the group writes again', () =>
      primary.execute(database, 'DELETE FROM items').then(Boolean, () => false),
    );
    writes.check(await stored(primary, database));
    await Promise.all(writes.unfinished.map((key) => writes.send(key, write)));
    writes.check(await stored(primary, database));
  }
});
