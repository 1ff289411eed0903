/**
 * A hub and two members that are killed, stopped and disconnected while clients write the same rows everywhere.
 * `QUORATE_CHAOS_SECONDS` sets the duration, `QUORATE_SEED` the choices.
 */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { TcpProxy } from '../faults/tcp-proxy.ts';
import { RandomSource } from '../random-source.ts';
import { firstSeed } from '../seeds.ts';
import { adminPassword, ServerFixture, type ServerProcess, sqliteFile, streams } from '../server-process.ts';
import { eventually } from '../until.ts';
import { ConflictingLoad, schema } from './conflicting-load.ts';

const { QUORATE_CHAOS_SECONDS: seconds = '5' } = process.env;

/** Flags by which servers find each other soon again. */
const eager = ['--replication-refused-retry=200ms', '--replication-backoff-max=200ms'];

/** A server that comes back with its port and its data. */
class Machine {
  readonly #fixture: ServerFixture;
  readonly name: string;
  server: ServerProcess | undefined;
  #port = 0;

  constructor(fixture: ServerFixture, name: string) {
    this.#fixture = fixture;
    this.name = name;
  }

  get running(): ServerProcess {
    assert.ok(this.server);
    return this.server;
  }

  async start(): Promise<void> {
    const server = await this.#fixture.start(this.name, `--port=${this.#port}`, `--node-name=${this.name}`, ...eager);
    this.#port = server.port;
    this.server = server;
  }

  async kill(): Promise<void> {
    const { running } = this;
    this.server = undefined;
    await running.stop('SIGKILL');
  }

  async pause(ms: number): Promise<void> {
    const { processId } = this.running;
    process.kill(processId, 'SIGSTOP');
    await sleep(ms);
    process.kill(processId, 'SIGCONT');
  }
}

async function join({ running }: Machine, link: TcpProxy): Promise<void> {
  const client = await running.client();
  const primary = { primaryHost: '127.0.0.1', primaryPort: link.port, primaryDatabase: 'shop' };
  const replication = { enabled: true, ...primary, primaryUsername: 'admin', primaryPassword: adminPassword };
  await client.createDatabase({ database: 'shop-hub', role: 'replica', replication });
  await running.until('shop-hub', streams);
  await client.multi.join({ database: 'shop', member: '' });
}

async function start(t: TestContext) {
  const fixture = new ServerFixture(t);
  const machines = ['hub', 'one', 'two'].map((name) => new Machine(fixture, name));
  const [hub, ...members] = machines as [Machine, Machine, Machine];
  await Promise.all(machines.map((machine) => machine.start()));
  const client = await hub.running.client();
  await client.createDatabase({ database: 'shop', role: '' });
  await hub.running.execute('shop', ...schema);
  await client.multi.create('shop');
  const links = await Promise.all(members.map(() => TcpProxy.listen({ targetPort: hub.running.port })));
  t.after(() => Promise.all(links.map((link) => link[Symbol.asyncDispose]())));
  await Promise.all(members.map((member, i) => join(member, links[i] as TcpProxy)));
  return { machines, hub, members, links };
}

type Group = Awaited<ReturnType<typeof start>>;

/** Does something bad for a moment. */
async function strike({ machines, hub, links }: Group, source: RandomSource): Promise<void> {
  const machine = source.pick(machines);
  const link = source.pick(links);
  const ms = source.int(0, 1_500);
  await source.pick([
    async () => {
      await machine.kill();
      await sleep(ms);
      await machine.start();
    },
    async () => {
      await Promise.all(machines.map((each) => each.kill()));
      await Promise.all(machines.map((each) => each.start()));
    },
    () => machine.pause(ms),
    async () => {
      source.pick([() => link.cut(), () => link.block('toClient'), () => link.refuse()])();
      await sleep(ms);
      link.heal();
      link.reset();
    },
    async () => {
      const column = source.name('c');
      await hub.running.execute(
        'shop',
        `ALTER TABLE gone ADD COLUMN ${column}`,
        `ALTER TABLE gone DROP COLUMN ${column}`,
      );
    },
    async () => {
      const copy = 'CREATE TABLE copy (name TEXT PRIMARY KEY, notes TEXT NOT NULL) WITHOUT ROWID';
      const move = ['INSERT INTO copy SELECT * FROM page', 'DROP TABLE page', 'ALTER TABLE copy RENAME TO page'];
      await hub.running.execute('shop', copy, ...move);
    },
  ])();
}

/** Waits until nothing is pending, and all databases have the same content. */
async function converged({ hub, members }: Group): Promise<void> {
  const contentOf = async ({ running }: Machine, name: string) => (await running.digest(name)).split(' ')[1];
  await eventually(
    async () => [
      await contentOf(hub, 'shop'),
      ...(await Promise.all(members.flatMap((each) => [contentOf(each, 'shop-hub'), contentOf(each, 'shop')]))),
    ],
    (contents) => new Set(contents).size === 1,
  );
}

test('after kills, pauses and broken links, all databases are equal, and each acknowledged write is there or in the conflict log', async (t) => {
  const source = new RandomSource(firstSeed);
  const group = await start(t);
  const load = new ConflictingLoad(source);
  t.after(() => load.stop());
  const clients = group.machines
    .flatMap((machine) => [machine, machine])
    .map((machine) => load.run(() => machine.server));
  for (const end = Date.now() + Number(seconds) * 1000; Date.now() < end; await sleep(source.int(0, 500))) {
    await strike(group, source);
  }
  load.stop();
  await Promise.all(clients);
  await converged(group);
  assert.deepEqual(load.unexpected, []);

  const { machines } = group;
  await Promise.all(machines.map(({ running }) => running.stop()));
  for (const { name, running } of machines) {
    using db = new DatabaseSync(sqliteFile(running.directory, 'shop'));
    assert.deepEqual(db.prepare('PRAGMA foreign_key_check').all(), [], name);
    assert.deepEqual(Object.values(db.prepare('PRAGMA integrity_check').get() ?? {}), ['ok'], name);
    const rows = ['account', 'entry', 'page', 'gone', 'quorate_conflicts'].flatMap((table) =>
      db.prepare(`SELECT * FROM ${table}`).all(),
    );
    const found = new Set(
      rows
        .map((row) => Object.values(row).join())
        .join()
        .match(/<\d+>/g),
    );
    const lost = load.tokens.filter((token) => !found.has(token));
    assert.deepEqual(lost, [], name);
  }
  t.diagnostic(`${load.tokens.length} acknowledged writes`);
});
