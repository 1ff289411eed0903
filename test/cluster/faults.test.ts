/** Clusters made by `quorate cluster`, each machine in a network namespace: what they survive, and how to repair them. */
import assert from 'node:assert/strict';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { issueCertificate } from '../../src/tls/interface.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { NetworkNamespaces } from '../faults/namespaces.ts';
import { eventually } from '../until.ts';
import { type MachineName, Machines } from './machines.ts';

const skip = etcdMissing || (NetworkNamespaces.unavailable() ?? false);

/** Three machines with the database `shop`, whose table `orders` gets a row for each write. */
class Shop {
  readonly network: NetworkNamespaces;
  readonly machines: Machines;
  #written = 0;

  private constructor(network: NetworkNamespaces, machines: Machines) {
    this.network = network;
    this.machines = machines;
  }

  static async open(t: TestContext): Promise<Shop> {
    const network = NetworkNamespaces.open(['one', 'two', 'three', 'four']);
    t.after(() => network[Symbol.dispose]());
    const machines = Machines.inNetwork(t, network);
    const [second = '', third = ''] = await machines.create('one');
    await machines.join('two', 'one', second);
    await machines.join('three', 'one', third);
    await machines.logIn('one');
    await machines.run('one', 'database', 'create', 'shop');
    await machines.query('one', 'CREATE TABLE orders (id INTEGER PRIMARY KEY)');
    await machines.untilComplete('one', 3);
    return new Shop(network, machines);
  }

  /** Writes on a machine; nothing may be lost from then on. */
  async write(name: MachineName): Promise<void> {
    const insert = `INSERT OR IGNORE INTO orders VALUES (${this.#written + 1})`;
    await this.machines.query(name, insert).catch(async (error: { code?: string }) => {
      // The primary has ended in the middle of it.
      if (error.code !== 'COMMIT_IN_DOUBT') {
        throw error;
      }
      await this.machines.query(name, insert);
    });
    this.#written += 1;
  }

  /** Waits until a machine shows all that was written. */
  async check(name: MachineName): Promise<void> {
    await eventually(
      () => this.machines.query(name, 'SELECT count(*) FROM orders'),
      (count) => count === this.#written,
    );
  }
}

test('a cluster survives the loss of each machine, of two, and of all, and a machine without network', {
  skip,
}, async (t) => {
  const shop = await Shop.open(t);
  const { machines, network } = shop;
  const pairs = [
    ['one', 'two'],
    ['two', 'three'],
    ['three', 'one'],
  ] as const;
  for (const [lost, other] of pairs) {
    await machines.stop(lost, 'SIGKILL');
    await shop.write(other);
    await machines.start(lost);
    await machines.untilComplete(other, 3);
  }
  network.isolate('two');
  await shop.write('one');
  network.heal();
  await shop.check('two');
  await machines.untilComplete('one', 3);
  await Promise.all([machines.stop('one', 'SIGKILL'), machines.stop('two', 'SIGKILL')]);
  await shop.check('three');
  await Promise.all([machines.start('one'), machines.start('two')]);
  await shop.write('three');
  await Promise.all((['one', 'two', 'three'] as const).map((name) => machines.stop(name, 'SIGKILL')));
  await Promise.all((['two', 'three', 'one'] as const).map((name) => machines.start(name)));
  await shop.write('two');
  await shop.check('one');
});

async function move(machines: Machines, from: MachineName, to: MachineName): Promise<void> {
  await machines.stop(from);
  cpSync(machines.folder(from), machines.folder(to), { recursive: true });
  const config = path.join(machines.folder(to), 'quorate.json');
  const moved = readFileSync(config, 'utf8')
    .replaceAll(machines.folder(from), machines.folder(to))
    .replaceAll(machines.address(from), machines.address(to));
  writeFileSync(config, moved);
  await machines.start(to);
}

test('the second of two machines finds the first at a new address', { skip }, async (t) => {
  const network = NetworkNamespaces.open(['one', 'two', 'three', 'four']);
  t.after(() => network[Symbol.dispose]());
  const machines = Machines.inNetwork(t, network);
  const [token = ''] = await machines.create('one');
  await machines.join('two', 'one', token);
  await machines.logIn('one');
  await machines.run('one', 'database', 'create', 'shop');
  await move(machines, 'one', 'three');
  await eventually(
    () => machines.query('two', 'CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY)').then(() => '', String),
    (failure) => failure === '',
  );
});

test('a machine is replaced at another address, moves, gets certificates in time, and is removed', {
  skip,
}, async (t) => {
  const shop = await Shop.open(t);
  const { machines } = shop;
  // The new machine has the name of the lost one.
  await machines.lose('three');
  machines.loseDisk('three');
  await shop.write('one');
  await machines.join('four', 'two', await machines.newToken('one'), '--node-name', 'three');
  await machines.untilComplete('one', 3);
  await shop.check('four');

  // Its folder moves to the address of the lost machine.
  await move(machines, 'four', 'three');
  await machines.untilComplete('one', 3);

  // It was off for so long that its certificate has expired.
  await machines.stop('three');
  writeFileSync(path.join(machines.folder('three'), 'cluster', 'node.crt'), await expiredCertificate(machines));
  await shop.write('two');
  await machines.start('three');
  await machines.untilComplete('one', 3);
  await shop.check('three');

  await assert.rejects(machines.run('one', 'cluster', 'remove', 'three'), { code: 'MEMBER_EXISTS' });
  await machines.stop('three');
  await machines.run('one', 'cluster', 'remove', 'three');
  await machines.untilComplete('one', 2);
  await shop.write('two');
});

test('one machine goes on alone when two are lost for good, and others join it', { skip }, async (t) => {
  const shop = await Shop.open(t);
  const { machines } = shop;
  await shop.write('two');
  await shop.check('one');
  await Promise.all([machines.lose('two'), machines.lose('three')]);
  machines.loseDisk('two');
  await assert.rejects(machines.run('one', 'cluster', 'recover', '--dir', machines.folder('one')), {
    code: 'DATABASE_LOCKED',
  });
  await machines.stop('one');
  await machines.run('one', 'cluster', 'recover', '--dir', machines.folder('one'));
  await machines.start('one');
  await shop.write('one');
  await machines.join('two', 'one', await machines.newToken('one'));
  await shop.check('two');
  // The other lost machine comes back after all, and stays out when it is restarted.
  for (const _ of [1, 2]) {
    await machines.start('three');
    await eventually(
      () => machines.query('three', 'INSERT INTO orders VALUES (1000000)').catch(({ code }) => code),
      (code) => code === 'READ_ONLY_REPLICA',
    );
    await machines.stop('three');
  }
  await shop.check('one');
});

/** Of the cluster's authority, for machine three and its key. */
async function expiredCertificate(machines: Machines): Promise<string> {
  const read = (name: string) => readFileSync(path.join(machines.folder('three'), 'cluster', name), 'utf8');
  const authority = { certificate: read('ca.crt'), privateKey: read('ca.key') };
  // The next certificate gets the same lifetime, which must outlast the test.
  const ttlMs = 3_600_000;
  const options = { commonName: 'three', nowMs: Date.now() - 2 * ttlMs, ttlMs, privateKey: read('node.key') };
  return (await issueCertificate(authority, [machines.address('three'), 'localhost'], options)).certificate;
}
