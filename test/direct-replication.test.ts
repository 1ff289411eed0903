/** Replicas that are connected to the writer of their primary, over networks in which that does not always work. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { findFreePorts } from '../demo/free-port.ts';
import { TestAuthority } from './certificates.ts';
import { Relay, relayHost } from './relay.ts';
import { adminPassword, ServerFixture, type ServerProcess, type StartOptions, streams } from './server-process.ts';
import { until } from './until.ts';
import { releaseMissing, releases, unpackRelease } from './upgrade/released-version.ts';
import { loadSchema, WriteLoad } from './write-load.ts';

const database = 'defaultdb';

type Options = Omit<StartOptions, 'directory'>;

/** A primary whose writes wait for one replica, which reaches it only through relays: one for gRPC, one for the writer. */
class Pair {
  readonly fixture: ServerFixture;
  readonly load = new WriteLoad(database);
  readonly directPort: number;
  readonly primary: ServerProcess;
  readonly replica: ServerProcess;

  private constructor(fixture: ServerFixture, servers: readonly [ServerProcess, ServerProcess], directPort: number) {
    this.fixture = fixture;
    [this.primary, this.replica] = servers;
    this.directPort = directPort;
  }

  static async start(t: TestContext, { primary = {}, replica = {} }: Record<string, Options> = {}): Promise<Pair> {
    const fixture = new ServerFixture(t);
    const [directPort = 0] = await findFreePorts('127.0.0.1', [0]);
    const isReleased = primary.command !== undefined;
    const args = [...(isReleased ? [] : [`--direct-port=${directPort}`]), ...(primary.args ?? [])];
    const servers = [
      await fixture.startWith('primary', { ...primary, args }),
      await fixture.startWith('replica', replica),
    ] as const;
    const pair = new Pair(fixture, servers, directPort);
    await pair.#follow(t);
    return pair;
  }

  async #follow(t: TestContext): Promise<void> {
    const { primary, replica } = this;
    for (const sql of loadSchema) {
      await primary.execute(database, sql);
    }
    const relay = await Relay.open(primary.port);
    t.after(() => relay[Symbol.asyncDispose]());
    const upstream = { primaryHost: relayHost, primaryPort: primary.port, primaryDatabase: database };
    const credentials = { primaryUsername: 'admin', primaryPassword: adminPassword };
    const replication = { enabled: true, ...upstream, ...credentials };
    await (await replica.client()).createDatabase({ database: 'copy', role: 'replica', replication });
    await replica.until('copy', streams);
    const acks = { level: 'sync', acks: 1, members: [], whenShort: '', degradeAfterMs: 0, timeoutMs: 60_000 };
    await (await primary.client()).updateDatabase({ database, acks });
  }

  /** Opens the way to the writer of the primary. */
  async relay(t: TestContext): Promise<Relay> {
    const relay = await Relay.open(this.directPort);
    t.after(() => relay[Symbol.asyncDispose]());
    return relay;
  }

  /** Writes until `isEnough`, with this many clients at once. */
  async write(clients: number, isEnough: () => boolean | Promise<boolean>): Promise<void> {
    const running = this.load.run(await this.primary.client(), clients);
    await until('enough was written', isEnough);
    this.load.stop();
    await running;
    assert.deepEqual([...this.load.failures], []);
  }

  /** Writes so many more rows. */
  more(count: number): () => boolean {
    const before = this.load.acknowledged.size;
    return () => this.load.acknowledged.size >= before + count;
  }

  /** Kills the primary: what was acknowledged must be in the replica, which takes its place. */
  async judge(): Promise<void> {
    assert.deepEqual([this.primary.log, this.replica.log], ['', '']);
    await this.primary.stop('SIGKILL');
    await (await this.replica.client()).updateDatabase({ database: 'copy', role: 'primary', force: true });
    const rows = await this.replica.query('copy', 'SELECT number FROM written');
    const [[counter] = []] = await this.replica.query('copy', 'SELECT count FROM counter');
    const numbers = rows.map(([number]) => Number(number));
    assert.deepEqual(this.load.defects(numbers, Number(counter)), []);
  }
}

test('writes reach a replica over its connection to the writer, and are on its disk when they are acknowledged', async (t) => {
  const pair = await Pair.start(t);
  const relay = await pair.relay(t);
  await pair.write(1, () => relay.bytes > 100_000);
  assert.equal(relay.connections, 1);
  await pair.judge();
});

test('no acknowledged write is lost, and none fails, while the connection to the writer breaks and stalls', async (t) => {
  const pair = await Pair.start(t);
  const relay = await pair.relay(t);
  let rounds = 0;
  await pair.write(6, async () => {
    if (relay.open > 0) {
      // The delay varies how long the connection has been in use when it fails.
      await sleep(20 * (rounds % 5));
      relay[rounds % 2 === 0 ? 'cut' : 'stall']();
      const goesOn = pair.more(20);
      await until('writes go on without it', goesOn);
      rounds += 1;
    }
    return rounds === 4;
  });
  await pair.judge();
});

test('a replica that cannot reach the writer follows over gRPC, without a word', async (t) => {
  const pair = await Pair.start(t);
  await pair.write(2, pair.more(200));
  await pair.judge();
});

test('with TLS, the connection to the writer uses the certificates of both servers', async (t) => {
  const authority = await TestAuthority.create(path.join(new ServerFixture(t).root, 'authority'));
  const certificate = await authority.issue('node', { hosts: ['127.0.0.1', relayHost] });
  const options = { args: [...certificate.flags, '--tls-client-auth', 'grpc'], security: certificate.security };
  const pair = await Pair.start(t, { primary: options, replica: options });
  const relay = await pair.relay(t);
  await pair.write(1, () => relay.bytes > 100_000);
  await pair.judge();
});

test('earlier versions follow, and are followed, over gRPC', { skip: releaseMissing }, async (t) => {
  const folder = new ServerFixture(t).root;
  const command = unpackRelease(path.join(folder, 'release'), releases[1]);
  for (const released of ['primary', 'replica']) {
    const pair = await Pair.start(t, { [released]: { command } });
    const relay = await pair.relay(t);
    await pair.write(2, pair.more(100));
    assert.equal(relay.connections, 0);
    await pair.judge();
  }
});
