/** A random history of databases that are spread over a cluster. Each operation runs while a node is away; see ../README.md. */
import assert from 'node:assert/strict';
import { Chance } from '../../simulation/chance.ts';
import { eventually, until } from '../../until.ts';
import { machineNames } from '../operated-cluster.ts';
import type { PlacedFleet } from './placed-fleet.ts';
import { Tenant } from './tenant.ts';

const operations = [
  'delete and create',
  'restore',
  'consume',
  'publish',
  'zone rule',
  'move by snapshot',
  'backup outage',
  'repair',
  'replace a machine',
] as const;

type Operation = (typeof operations)[number];

const operationsPerRound = 3;

export class PlacedOperations {
  readonly #fleet: PlacedFleet;
  readonly #chance: Chance;
  readonly #tenants: readonly Tenant[];
  /** The databases that were deleted or restored. Only their copies may be set aside, because members save their former content. */
  readonly #replaced = new Set<string>();
  #away = '';

  constructor(fleet: PlacedFleet, seed: number) {
    this.#fleet = fleet;
    this.#chance = new Chance(seed, 'placed operations');
    this.#tenants = ['shop', 'blog'].map((name) => new Tenant(fleet, name));
  }

  /** Runs each operation once, and rejects when a check fails. */
  async run(): Promise<void> {
    for (const tenant of this.#tenants) {
      await tenant.create(this.#anyNode(), this.#anyZones());
    }
    await this.#audit();
    const remaining = this.#chance.shuffle(operations);
    while (remaining.length > 0) {
      await this.#runRound(remaining.splice(0, operationsPerRound));
      await this.#audit();
    }
    for (const tenant of this.#tenants) {
      await tenant.consume(this.#anyNode());
    }
  }

  #anyNode(): string {
    return this.#chance.pick(this.#fleet.running);
  }

  /** Three zones whose nodes run, and sometimes that of the node that is away. */
  #anyZones(): string[] {
    const zones = this.#chance.shuffle(this.#fleet.running).slice(0, 3);
    return this.#away !== '' && this.#chance.happens(0.5) ? [...zones, this.#away] : zones;
  }

  async #runRound(drawn: readonly Operation[]): Promise<void> {
    const fleet = this.#fleet;
    const holders = await Promise.all(this.#tenants.map((tenant) => tenant.holders()));
    const publishers = this.#tenants.flatMap(({ publisher }) => publisher ?? []);
    const candidates = [machineNames, holders.flat(), publishers].filter(({ length }) => length > 0);
    this.#away = this.#chance.pick(this.#chance.pick(candidates));
    await fleet.stop(this.#away, this.#chance.pick(['SIGTERM', 'SIGKILL']));
    // After the loss of a second node, a database may have no majority until the first one returns.
    const rank = (operation: Operation) => Number(operation === 'replace a machine');
    for (const operation of drawn.toSorted((a, b) => rank(a) - rank(b))) {
      await this.#writeToAll();
      await fleet.cluster.untilStill();
      await this.#checkStatusWhileAway();
      fleet.trace(`operation: ${operation}`);
      await this.#operate(operation);
    }
    await fleet.start(this.#away);
    await Promise.all(this.#tenants.map((tenant) => tenant.checkRows(this.#away)));
  }

  async #writeToAll(): Promise<void> {
    await Promise.all(this.#tenants.map((tenant) => tenant.write(this.#anyNode())));
  }

  async #operate(operation: Operation): Promise<void> {
    // The source of a publication neither moves nor can be deleted.
    const tenant = this.#chance.pick(this.#tenants.filter(({ publisher }) => publisher === undefined));
    switch (operation) {
      case 'delete and create':
        this.#replaced.add(tenant.name);
        await this.#fleet.run(this.#anyNode(), `database delete ${tenant.name} --yes`);
        return await tenant.create(this.#anyNode(), this.#anyZones());
      case 'restore':
        this.#replaced.add(tenant.name);
        return await tenant.restore(this.#chance.pick(await tenant.holders()));
      case 'consume':
        return await tenant.consume(this.#anyNode());
      case 'publish':
        tenant.publisher = this.#chance.pick(await tenant.holders());
        return await this.#fleet.run(tenant.publisher, `publication create ${tenant.name} all --table item`);
      case 'zone rule':
        return await this.#place(tenant, this.#anyZones());
      case 'move by snapshot':
        await this.#moveBySnapshot(tenant);
        return await tenant.consume(this.#anyNode());
      case 'backup outage':
        this.#fleet.setBackupPlace('broken');
        await this.#moveBySnapshot(tenant);
        this.#fleet.setBackupPlace('working');
        return await tenant.checkBackup();
      case 'repair':
        return await this.#repair(tenant);
      case 'replace a machine':
        return await this.#replace(this.#anyNode());
    }
  }

  async #place(tenant: Tenant, zones: readonly string[]): Promise<void> {
    const { cluster } = this.#fleet;
    const copies = Math.min(zones.length, 3);
    await this.#fleet.run(this.#anyNode(), `database placement ${tenant.name} --zones ${zones} --copies ${copies}`);
    tenant.zones = zones;
    await tenant.write(this.#anyNode());
    await eventually(
      () => cluster.group(tenant.name),
      ({ members }) => members.length === copies && members.every(({ zone }) => zones.includes(zone)),
    );
    await cluster.untilStill();
  }

  /** Passes a database through a single new copy, so that only what that one has received remains. */
  async #moveBySnapshot(tenant: Tenant): Promise<void> {
    const fleet = this.#fleet;
    await tenant.growLog(this.#anyNode());
    const holders = await tenant.holders();
    const node = this.#chance.pick(fleet.running.filter((name) => !holders.includes(name)));
    await this.#place(tenant, [node]);
    assert.ok(fleet.hasFolder(node, `${tenant.name}/content-2`), `${node} has not copied a snapshot`);
    await this.#place(tenant, this.#anyZones());
  }

  /** Lets the cluster give up the node that is away. One database keeps its zones, and the others may go anywhere. */
  async #repair(restricted: Tenant): Promise<void> {
    const fleet = this.#fleet;
    for (const tenant of this.#tenants.filter((one) => one !== restricted)) {
      await fleet.run(this.#anyNode(), `database placement ${tenant.name} --zones any`);
      tenant.zones = undefined;
    }
    await fleet.cluster.change({ repairAfterMs: 1_000 });
    await fleet.cluster.untilStill(({ nodes }) => nodes.some(({ presence }) => presence === 'lost'));
    await fleet.cluster.change({ repairAfterMs: 3_600_000 });
    for (const { name, zones, publisher } of this.#tenants) {
      const members = await fleet.cluster.holders(name);
      assert.ok(
        members.every((node) => zones?.includes(node) ?? true),
        `${name} has left its zones: ${members}`,
      );
      assert.ok(publisher === undefined || members.includes(publisher), `${name} has left its publication`);
    }
  }

  async #replace(node: string): Promise<void> {
    await this.#fleet.stop(node, 'SIGKILL');
    this.#fleet.loseDisk(node);
    await this.#fleet.start(node);
    for (const tenant of this.#tenants.filter(({ publisher }) => publisher === node)) {
      tenant.publisher = undefined;
    }
  }

  /** Call this after writes have worked. They would stop with either node of a database that has only two running copies. */
  async #checkStatusWhileAway(): Promise<void> {
    const observer = this.#anyNode();
    this.#fleet.trace(`on ${observer}: status`);
    const { failures } = await eventually(
      () => this.#fleet.status(observer),
      ({ outlook, nodes }) =>
        outlook[0]?.text === 'writes work' &&
        String(nodes.filter(({ reachable }) => reachable === false).map(({ name }) => name)) === this.#away,
    );
    const holders = await Promise.all(this.#tenants.map((tenant) => tenant.holders()));
    const needed = holders.filter(({ length }) => length === 2).flat();
    const wrong = failures.filter(({ node, writesContinue }) => writesContinue === 'yes' && needed.includes(node));
    assert.deepEqual(wrong, [], `${observer} says that ${wrong[0]?.node} may fail`);
  }

  /** Checks everything while all nodes run. */
  async #audit(): Promise<void> {
    const fleet = this.#fleet;
    fleet.trace('audit');
    await this.#writeToAll();
    await fleet.cluster.untilStill(({ nodes }) => nodes.every(({ presence }) => presence === 'up'));
    for (const tenant of this.#tenants) {
      await tenant.checkCopies();
      await Promise.all(fleet.running.map((node) => tenant.checkRows(node)));
      await (tenant.publisher && tenant.checkRows(tenant.publisher, `${tenant.name}-all`));
      await tenant.checkBackup();
    }
    for (const node of fleet.running) {
      await this.#awaitHealth(node);
    }
  }

  /** The only step that a person may have to take is to discard a copy that status names. */
  async #awaitHealth(observer: string): Promise<void> {
    let said = '';
    const isHealthy = async () => {
      const { outlook, problems } = await this.#fleet.status(observer);
      said = `${observer} calls the cluster healthy; it says ${JSON.stringify([...outlook, ...problems])}`;
      assert.doesNotMatch(said, /database delete|--force/, `dangerous advice: ${said}`);
      const [, node, database] = /run on (\w+): quorate database discard (\w+)/.exec(said) ?? [];
      if (node !== undefined && database !== undefined) {
        assert.ok(this.#replaced.has(database), `${node} has set ${database} aside`);
        await this.#fleet.run(node, `database discard ${database} --yes`);
      }
      // A publication has a single copy, so the outlook depends on its node.
      const hasPublication = this.#tenants.some(({ publisher }) => publisher !== undefined);
      const promises = hasPublication ? ['writes work'] : ['writes work', 'one node may fail', 'nothing would be lost'];
      return problems.length === 0 && promises.every((text, index) => outlook[index]?.text === text);
    };
    await until(() => said, isHealthy);
  }
}
