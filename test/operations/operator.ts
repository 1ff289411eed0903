/** A person who repairs a cluster by doing only what `quorate status` says, word for word. */
import type { Chance } from '../simulation/chance.ts';
import type { Fleet } from './fleet.ts';
import type { Ledger } from './ledger.ts';
import type { MachineName, Status } from './operated-cluster.ts';

export const stepKinds = [
  'start',
  'join',
  'remove',
  'forced removal',
  'forced failover',
  'recover',
  'rejoin',
  'retire',
] as const;

export type StepKind = (typeof stepKinds)[number];

interface Step {
  readonly kind: StepKind;
  /** How long the same advice must have stood. */
  readonly patienceMs: number;
  run(): Promise<unknown>;
}

/** Milliseconds between two looks. */
const lookMs = 1_500;
/** Milliseconds for which an advice must stand: a harmless one, one that changes the members, and one that begins with "If this lasts". */
const patienceMs = { harmless: 1_000, usual: 4_000, long: 60_000 } as const;
/** Milliseconds without a step after which a cluster that is not healthy counts as stuck. */
const stuckMs = 120_000;
const maxSteps = 16;

/** Whether a status says all that it can of a cluster of these machines. */
export function isHealthy({ outlook, problems, advice, etcd, nodes }: Status, machines: number): boolean {
  const promises = outlook.slice(0, 3).map(({ text }) => text);
  const voters = etcd.filter(({ healthy, role }) => healthy && role !== 'learner');
  const isWhole = problems.length === 0 && advice === '' && voters.length === 3 && nodes.length === machines;
  return isWhole && promises.join('; ') === 'writes work; one node may fail; nothing would be lost';
}

/** See the top of this file. */
export class Operator {
  readonly #fleet: Fleet;
  readonly #ledger: Ledger;
  readonly #chance: Chance;
  readonly steps = Object.fromEntries(stepKinds.map((kind) => [kind, 0])) as Record<StepKind, number>;

  constructor(fleet: Fleet, ledger: Ledger, chance: Chance) {
    this.#fleet = fleet;
    this.#ledger = ledger;
    this.#chance = chance;
  }

  /** Resolves when all running machines say that the cluster is healthy. Each command must be accepted. */
  async repair(): Promise<void> {
    for (let count = 0; count < maxSteps; count += 1) {
      const step = await this.#nextStep();
      if (step === undefined) {
        this.#fleet.restored.clear();
        return;
      }
      this.steps[step.kind] += 1;
      await step.run().catch((cause: unknown) => {
        throw new Error(`status advised a step (${step.kind}), but it fails: ${String(cause)}`, { cause });
      });
    }
    throw new Error(`the advice has not helped after ${maxSteps} steps`);
  }

  /** Undefined if the cluster is healthy. */
  async #nextStep(): Promise<Step | undefined> {
    const fleet = this.#fleet;
    const { cluster } = fleet;
    if (fleet.named('running').length === 0) {
      return { kind: 'start', patienceMs: 0, run: () => fleet.start([this.#chance.pick(fleet.named('stopped'))]) };
    }
    const order = this.#chance.shuffle(fleet.named('running'));
    const endMs = cluster.nowMs() + stuckMs;
    let standing = { advice: '', sinceMs: 0 };
    while (cluster.nowMs() < endMs) {
      const statuses = await fleet.statuses();
      if (statuses.size === order.length && [...statuses.values()].every((one) => isHealthy(one, order.length))) {
        return undefined;
      }
      const { advice = '', step } = this.#choose(order, statuses) ?? {};
      if (advice !== standing.advice) {
        standing = { advice, sinceMs: cluster.nowMs() };
        cluster.trace(`advice on ${advice}`);
      } else if (step !== undefined && cluster.nowMs() - standing.sinceMs >= step.patienceMs) {
        return step;
      }
      await cluster.sleep(lookMs);
    }
    const said = [...(await fleet.statuses())].map(([name, { outlook, problems, advice }]) => {
      return `${name}: ${[...outlook, ...problems].map(({ text }) => text).join('; ')}; to do: ${advice}`;
    });
    throw new Error(`the cluster is not healthy, but status advises nothing that helps:\n${said.join('\n')}`);
  }

  /**
   * As the manual says: machines whose etcd has a majority know best, and one from an old disk image knows least. A machine that they do not
   * list was removed, although it cannot know that if it has lost track of all addresses.
   */
  #choose(order: readonly MachineName[], statuses: ReadonlyMap<MachineName, Status>) {
    const answered = order.flatMap((name) => (statuses.has(name) ? { name, ...(statuses.get(name) as Status) } : []));
    const withMajority = answered.filter(({ problems }) => !problems.some(({ text }) => text.includes('NO MAJORITY')));
    const members = withMajority.filter(({ problems }) => !problems.some(({ text }) => text.includes('was removed')));
    const original = answered.filter(({ name }) => !this.#fleet.restored.has(name));
    const trusted = members.length > 0 ? withMajority : original.length > 0 ? original : answered;
    const isListed = (name: string) => members.some(({ nodes }) => nodes.some((node) => node.name === name));
    const stray = answered.find((one) => members.length > 0 && !withMajority.includes(one) && !isListed(one.name));
    if (stray !== undefined) {
      const run = () => this.#fleet.loseDisk(stray.name);
      const step: Step = { kind: 'retire', patienceMs: patienceMs.long, run };
      return { advice: `${stray.name}: it has no majority, and the others do not list it`, step };
    }
    const all = trusted.map(({ name, advice }) => ({ advice: `${name}: ${advice}`, step: this.#stepOf(advice, name) }));
    return all.find(({ step }) => step?.kind === 'rejoin') ?? all.find(({ step }) => step !== undefined) ?? all[0];
  }

  /** Undefined if the advice is to wait. */
  #stepOf(advice: string, observer: MachineName): Step | undefined {
    const fleet = this.#fleet;
    const [, list] = /^Start (.+?) again/.exec(advice) ?? [];
    const named = (list?.split(/, | and /) ?? []) as MachineName[];
    const stopped = named.filter((name) => fleet.named('stopped').includes(name));
    if (stopped.length > 0) {
      return { kind: 'start', patienceMs: patienceMs.harmless, run: () => fleet.start(stopped) };
    }
    // A machine that runs is not lost for good, unless it stays out of reach.
    const mayPass = advice.includes('If this lasts') || named.some((name) => fleet.named('running').includes(name));
    const command = this.#commandOf(advice, observer);
    return command && { ...command, patienceMs: mayPass ? patienceMs.long : patienceMs.usual };
  }

  #commandOf(advice: string, observer: MachineName): Omit<Step, 'patienceMs'> | undefined {
    const [, lost, force] = /quorate cluster remove (\w+)( --force)?$/.exec(advice) ?? [];
    if (lost !== undefined) {
      const run = () => this.#remove(observer, lost as MachineName, { force: force !== undefined });
      return { kind: force === undefined ? 'remove' : 'forced removal', run };
    }
    const [, best] = /stop (this server|\w+).*quorate cluster recover$/.exec(advice) ?? [];
    if (best !== undefined) {
      return { kind: 'recover', run: () => this.#recover(best === 'this server' ? observer : (best as MachineName)) };
    }
    const [, database, to] = /quorate failover (\w+) --to (\w+) --force$/.exec(advice) ?? [];
    if (database !== undefined && to !== undefined) {
      return { kind: 'forced failover', run: () => this.#forceFailover(observer, database, to) };
    }
    if (advice.endsWith('with an empty folder: quorate cluster join')) {
      return { kind: 'rejoin', run: () => this.#retire(observer) };
    }
    if (advice.endsWith('quorate cluster token')) {
      return { kind: 'join', run: () => this.#fleet.join(this.#newMachine(), observer) };
    }
    return undefined;
  }

  /** A stopped machine of which status does not know has been removed, so its disk is free. */
  #newMachine(): MachineName {
    return this.#chance.pick(this.#fleet.named('absent', 'stopped'));
  }

  async #remove(through: MachineName, name: MachineName, { force }: { readonly force: boolean }): Promise<void> {
    const { cluster } = this.#fleet;
    await this.#fleet.loseDisk(name);
    cluster.trace(`${through} removes ${name}${force ? ' by force' : ''}`);
    const isAccepted = () =>
      cluster.remove(through, name, { force: false }).then(
        () => true,
        () => false,
      );
    if (force && (await isAccepted())) {
      throw new Error('it needs no force');
    }
    this.#ledger.warn(await cluster.remove(through, name, { force }));
  }

  async #recover(name: MachineName): Promise<void> {
    const fleet = this.#fleet;
    await fleet.stop(name, 'orderly');
    fleet.cluster.trace(`recover ${name}`);
    this.#ledger.recovered(await fleet.cluster.recover(name));
    await fleet.start([name]);
  }

  async #forceFailover(through: MachineName, database: string, to: string): Promise<void> {
    this.#fleet.cluster.trace(`force a failover of ${database} to ${to}`);
    await this.#fleet.cluster.forceFailover(through, database, to);
    this.#ledger.warn({ mayLoseWrites: [database] });
  }

  /** It joins again when the status of the others asks for a machine. */
  async #retire(name: MachineName): Promise<void> {
    await this.#ledger.retire(name);
    await this.#fleet.loseDisk(name);
  }
}
