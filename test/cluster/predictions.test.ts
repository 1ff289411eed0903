/** What `quorate status` predicts of a cluster with a managed etcd is compared with what happens when each machine is killed. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Assessment } from '../../src/node/interface.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { seedRange } from '../seeds.ts';
import { Chance } from '../simulation/chance.ts';
import { eventually, until } from '../until.ts';
import { type MachineName, Machines, machineNames } from './machines.ts';

const skip = etcdMissing || process.platform !== 'linux';
const seeds = Number(process.env['QUORATE_CLUSTER_SEEDS'] ?? 2);

/** Writes without a primary fail soon, but later than an election ends. */
const impatient = ['--group-write-wait=3s'];

/** Consecutive seeds take turns. */
const states = ['two machines', 'three machines', 'one of three stopped', 'failover paused'] as const;

type Status = Pick<Assessment, 'outlook' | 'failures' | 'advice' | 'nodes'>;

/** A cluster whose database `shop` gets a row for each write. */
class Shop {
  readonly #machines: Machines;
  readonly running = new Set<MachineName>();
  #acknowledged = 0;

  constructor(machines: Machines) {
    this.#machines = machines;
  }

  async create(size: number): Promise<void> {
    const machines = this.#machines;
    const tokens = await machines.create('one', ...impatient);
    for (const [index, name] of machineNames.slice(0, size).entries()) {
      await (index === 0 ? undefined : machines.join(name, 'one', tokens[index - 1] ?? '', ...impatient));
      await machines.logIn(name);
      this.running.add(name);
    }
    await machines.run('one', 'database', 'create', 'shop');
    await eventually(
      () => this.#succeeds('one', 'CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY)'),
      Boolean,
    );
    await this.untilStatus('one', ({ outlook }) => outlook[2]?.text === 'nothing would be lost');
    await (size === 3 ? machines.untilComplete('one', size) : undefined);
  }

  untilStatus(name: MachineName, isEnough: (status: Status) => boolean): Promise<Status> {
    return eventually(async () => JSON.parse(await this.#machines.run(name, 'status')) as Status, isEnough);
  }

  #succeeds(name: MachineName, sql: string): Promise<boolean> {
    return this.#machines.query(name, sql).then(
      () => true,
      () => false,
    );
  }

  /** Returns whether the write was acknowledged. */
  async write(name: MachineName): Promise<boolean> {
    const isDone = await this.#succeeds(name, `INSERT OR IGNORE INTO orders VALUES (${this.#acknowledged + 1})`);
    this.#acknowledged += Number(isDone);
    return isDone;
  }

  /** Waits until a machine takes a write and has all earlier ones. */
  async untilWritten(name: MachineName): Promise<void> {
    await until(`${name} takes a write`, () => this.write(name));
    const count = () => this.#machines.query(name, 'SELECT count(*) FROM orders');
    await eventually(count, (rows) => Number(rows) === this.#acknowledged);
  }

  async kill(name: MachineName): Promise<void> {
    await this.#machines.stop(name, 'SIGKILL');
    this.running.delete(name);
  }

  async start(name: MachineName): Promise<void> {
    await this.#machines.start(name);
    this.running.add(name);
  }
}

for (const seed of seedRange(seeds)) {
  const state = states[(seed - 1) % states.length];
  test(`what status predicts happens, and what it advises helps: seed ${seed}, ${state}`, { skip }, async (t) => {
    const chance = new Chance(seed, 'predictions');
    const machines = await Machines.onLoopback(t);
    const shop = new Shop(machines);
    await shop.create(state === 'two machines' ? 2 : 3);
    if (state === 'one of three stopped') {
      await shop.kill(chance.pick([...shop.running]));
    } else if (state === 'failover paused') {
      await machines.run('one', 'group', 'pause', 'shop', '--for', '1h');
    }
    for (const victim of [...shop.running]) {
      const observer = chance.pick([...shop.running].filter((name) => name !== victim));
      await shop.untilWritten(observer);
      // A machine that has just returned needs a moment until it counts.
      const { failures, outlook } = await shop.untilStatus(observer, (status) =>
        state === 'three machines'
          ? status.outlook[1]?.text === 'one node may fail'
          : status.outlook[0]?.text === 'writes work' &&
            status.failures.every((one) => one.writesContinue !== 'unknown'),
      );
      const { writesContinue } = failures.find(({ node }) => node === victim) ?? {};
      t.diagnostic(`${outlook.map(({ text }) => text).join('; ')}; without ${victim}: ${writesContinue}`);
      await shop.kill(victim);
      const { advice } = await shop.untilStatus(observer, (status) => status.advice.includes(victim));
      assert.match(advice, new RegExp(`^Start [a-z ]*${victim}[a-z ]* again`));
      if (writesContinue === 'yes') {
        await shop.untilWritten(observer);
      } else {
        assert.equal(await shop.write(observer), false, `writes continue without ${victim}`);
      }
      await shop.start(victim);
      if (state === 'failover paused') {
        await machines.run(observer, 'group', 'resume', 'shop');
        await shop.untilWritten(observer);
        await shop.untilStatus(observer, (status) => status.advice === '');
        await machines.run(observer, 'group', 'pause', 'shop', '--for', '1h');
      }
    }
    await shop.untilWritten(chance.pick([...shop.running]));
  });
}
