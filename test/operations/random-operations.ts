/** A random history of a cluster: operations and faults in any order, with repairs that follow only the advice of status. */
import { Chance } from '../simulation/chance.ts';
import { Fleet } from './fleet.ts';
import { Ledger } from './ledger.ts';
import type { MachineName, OperatedCluster, Status } from './operated-cluster.ts';
import { Operator, type StepKind } from './operator.ts';

export const operations = [
  'join',
  'remove',
  'move',
  'restart',
  'stop',
  'old image',
  'lost disk',
  'damaged etcd',
  'recover',
] as const;

type Operation = (typeof operations)[number];

/** How often each thing has happened. */
export interface OperationCounts {
  readonly operations: Readonly<Record<Operation, number>>;
  readonly steps: Readonly<Record<StepKind, number>>;
  /** Predictions that were compared with what happened. */
  readonly predictions: Readonly<Record<'writes' | 'continues' | 'stops' | 'nothingLost', number>>;
  readonly lostRows: number;
  readonly savedRows: number;
}

/** Milliseconds in which the machines notice an operation. */
const settleMs = 4_000;
/** Milliseconds for which a write is tried that is expected to fail. */
const refusalMs = 3_000;
/** Each round has up to four operations, and a repair. */
const rounds = 2;
/** A fifth name stays free for a machine that status asks for. */
const maxMachines = 4;

/** See the top of this file, and README.md beside it. */
export class RandomOperations {
  readonly #cluster: OperatedCluster;
  readonly #fleet: Fleet;
  readonly #ledger: Ledger;
  readonly #operator: Operator;
  readonly #chance: Chance;
  readonly #withImage = new Set<MachineName>();
  /** The machines that had all rows at the last audit, and still have their disks. One of them always survives. */
  #intact = new Set<MachineName>();
  readonly #operations = Object.fromEntries(operations.map((one) => [one, 0])) as Record<Operation, number>;
  readonly #predictions = { writes: 0, continues: 0, stops: 0, nothingLost: 0 };
  /** What one machine said after the last operation; undefined if it was still changing. */
  #status: Status | undefined;

  constructor(cluster: OperatedCluster, seed: number) {
    this.#cluster = cluster;
    this.#chance = new Chance(seed, 'operations');
    this.#fleet = new Fleet(cluster);
    this.#ledger = new Ledger(this.#fleet);
    this.#operator = new Operator(this.#fleet, this.#ledger, this.#chance);
  }

  get counts(): OperationCounts {
    const { lostRows, savedRows } = this.#ledger;
    const { steps } = this.#operator;
    return { operations: this.#operations, steps, predictions: this.#predictions, lostRows, savedRows };
  }

  /** Rejects with the first false prediction, lost row, or advice that does not help. */
  async run(): Promise<void> {
    await this.#fleet.create('one');
    await this.#fleet.join('two', 'one');
    await this.#fleet.join('three', 'one');
    await this.#repair();
    for (let round = 0; round < rounds; round += 1) {
      await this.#takeImages();
      for (let count = this.#chance.integer(1, 4); count > 0; count -= 1) {
        await this.#compareWrites();
        await this.#operate();
      }
      await this.#compareWrites();
      await this.#repair();
    }
  }

  async #repair(): Promise<void> {
    await this.#operator.repair();
    const running = this.#fleet.named('running');
    if (!(await this.#ledger.write(running))) {
      throw new Error('all machines said "writes work", but writes fail');
    }
    await this.#ledger.audit();
    this.#intact = new Set(running);
  }

  /** Images are made of a healthy cluster, and stay through all that follows. */
  async #takeImages(): Promise<void> {
    const names = this.#chance.shuffle(this.#fleet.named('running')).slice(0, this.#chance.pick([0, 1, 1, 2]));
    for (const name of names) {
      await this.#fleet.stop(name, this.#chance.pick(['orderly', 'kill']));
      this.#cluster.trace(`image of ${name}`);
      this.#cluster.takeImage(name);
      this.#withImage.add(name);
      await this.#fleet.start([name]);
      await this.#operator.repair();
    }
  }

  /** Status describes a moment, so only what it says before and after a write is compared with that. */
  async #compareWrites(): Promise<void> {
    this.#status = undefined;
    const observer = this.#chance.pick(this.#fleet.named('running'));
    if (observer === undefined) {
      return;
    }
    // The time itself is under test: by its end, status must have noticed the last operation.
    await this.#cluster.sleep(settleMs);
    const ask = () => this.#cluster.status(observer).catch(() => undefined);
    const before = await ask();
    const said = before?.outlook[0]?.text;
    const works = await this.#ledger.write([observer], said === 'writes work' ? undefined : refusalMs);
    const after = await ask();
    if (before === undefined || JSON.stringify(promisesOf(before)) !== JSON.stringify(promisesOf(after))) {
      return;
    }
    this.#cluster.trace(`${observer} says: ${outlookOf(before)}`);
    if (said === (works ? 'writes do not work' : 'writes work')) {
      throw new Error(`${observer} said "${outlookOf(before)}", but writes ${works ? 'work' : 'fail'}`);
    }
    this.#predictions.writes += 1;
    this.#status = after;
  }

  async #operate(): Promise<void> {
    for (const operation of this.#chance.shuffle(operations)) {
      const name = this.#chance.pick(this.#candidates(operation));
      if (name !== undefined) {
        this.#cluster.trace(`OPERATION ${operation}: ${name}`);
        this.#operations[operation] += 1;
        return await this.#carryOut(operation, name);
      }
    }
  }

  #candidates(operation: Operation): readonly MachineName[] {
    const fleet = this.#fleet;
    const present = fleet.named('running', 'stopped');
    const isRunning = fleet.named('running').length > 0;
    const isDispensable = (name: MachineName) => [...this.#intact].some((other) => other !== name);
    switch (operation) {
      case 'join':
        return isRunning && present.length < maxMachines ? fleet.named('absent') : [];
      case 'stop':
        return fleet.named('running');
      case 'remove':
      case 'lost disk':
        return present.filter(isDispensable);
      case 'old image':
        return [...this.#withImage].filter(isDispensable);
      case 'recover':
        return [...this.#intact];
      default:
        return present;
    }
  }

  async #carryOut(operation: Operation, name: MachineName): Promise<void> {
    const fleet = this.#fleet;
    if (operation === 'join') {
      return await fleet.join(name, this.#chance.pick(fleet.named('running'))).catch(this.#noteRefusal);
    }
    await this.#stopAndCompare(name, operation === 'stop' || operation === 'lost disk' || operation === 'remove');
    switch (operation) {
      case 'stop':
        return;
      case 'lost disk':
        this.#loseData(name);
        return await fleet.loseDisk(name);
      case 'remove':
        return await this.#remove(name);
      case 'recover':
        return await this.#recover(name);
      case 'move':
        this.#cluster.move(name);
        break;
      case 'damaged etcd':
        this.#cluster.damageEtcd(name);
        break;
      case 'old image':
        this.#restoreImage(name);
        break;
      default:
    }
    await fleet.start([name]);
  }

  readonly #noteRefusal = (error: unknown): void => this.#cluster.trace(`refused: ${String(error)}`);

  /** @param staysAway whether there is time to see if writes continue without it */
  async #stopAndCompare(name: MachineName, staysAway: boolean): Promise<void> {
    const fleet = this.#fleet;
    const wasRunning = fleet.named('running').includes(name);
    await fleet.stop(name, this.#chance.pick(['orderly', 'kill']));
    const { failures = [], advice = '' } = this.#status ?? {};
    const { writesContinue = 'unknown' } = failures.find(({ node }) => node === name) ?? {};
    // A machine that was catching up may count by now.
    const isOutdated = writesContinue === 'no' && /^(Wait|The vote|If this lasts, )/.test(advice);
    if (!wasRunning || !staysAway || writesContinue === 'unknown' || isOutdated) {
      return;
    }
    const others = fleet.named('running').filter((other) => failures.some(({ node }) => node === other));
    // A primary keeps its lease for a moment after etcd has lost its majority.
    await this.#cluster.sleep(writesContinue === 'yes' ? 0 : settleMs);
    const continues = await this.#ledger.write(others, writesContinue === 'yes' ? undefined : refusalMs);
    if (continues !== (writesContinue === 'yes')) {
      throw new Error(`status said "${writesContinue}" for ${name}, but writes ${continues ? 'continue' : 'stop'}`);
    }
    this.#predictions[continues ? 'continues' : 'stops'] += 1;
  }

  /** Status promises something about one disk only. */
  #loseData(name: MachineName): void {
    const isPromised = this.#status?.outlook[2]?.text === 'nothing would be lost';
    this.#intact.delete(name);
    if (this.#ledger.countDiskLoss() > 1 || !isPromised) {
      this.#ledger.excuse(`the disk of ${name}`);
    } else {
      this.#predictions.nothingLost += 1;
    }
  }

  #restoreImage(name: MachineName): void {
    this.#loseData(name);
    // The manual says to start an image only while all others run.
    if (this.#status?.outlook[1]?.text !== 'one node may fail' || this.#status.problems.length > 0) {
      this.#ledger.excuse(`an image of ${name} in a cluster with other faults`);
      this.#ledger.warn();
    }
    this.#cluster.restoreImage(name);
    this.#fleet.restored.add(name);
  }

  /** A removed machine sometimes runs again. */
  async #remove(name: MachineName): Promise<void> {
    const fleet = this.#fleet;
    const through = this.#chance.pick(fleet.named('running'));
    if (through === undefined) {
      return;
    }
    this.#intact.delete(name);
    try {
      await this.#cluster.remove(through, name, { force: false });
    } catch (error) {
      return this.#noteRefusal(error);
    }
    await (this.#chance.happens(0.3) ? fleet.start([name]) : fleet.loseDisk(name));
  }

  /** The other machines are taken for lost. Some return: before the survivor has started, so that they take writes, or afterwards. */
  async #recover(name: MachineName): Promise<void> {
    const fleet = this.#fleet;
    const others = fleet.named('running', 'stopped').filter((other) => other !== name);
    await this.#ledger.write(fleet.named('running'), refusalMs);
    await Promise.all(others.map((other) => fleet.stop(other, 'kill')));
    this.#ledger.excuse(`a recovery on ${name}`);
    this.#ledger.recovered(await this.#cluster.recover(name));
    this.#intact = new Set([name]);
    const returning = others.filter(() => this.#chance.happens(0.6));
    for (const lost of others.filter((other) => !returning.includes(other))) {
      await fleet.loseDisk(lost);
    }
    await fleet.start(returning);
    await this.#ledger.write(returning, returning.length > 1 ? 3 * refusalMs : 0);
    await fleet.start([name]);
  }
}

/** In one line. */
export function summarizeCounts({ operations: done, steps, lostRows, savedRows }: OperationCounts): string {
  const listOf = (counts: Readonly<Record<string, number>>) =>
    Object.entries(counts)
      .flatMap(([name, count]) => (count === 0 ? [] : `${name} ${count}`))
      .join(', ');
  return `operations: ${listOf(done)}; advice: ${listOf(steps)}; ${lostRows} rows lost, ${savedRows} saved`;
}

function outlookOf({ outlook }: Status): string {
  return outlook.map(({ text }) => text).join('; ');
}

function promisesOf(status: Status | undefined): unknown {
  return status && [outlookOf(status), status.failures];
}
