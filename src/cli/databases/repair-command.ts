import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Comparison } from '../../grpc-client/interface.ts';
import { differingCopyName, isBlockedByQuorum, multiPrimaryRepairError } from '../../node/interface.ts';
import type { DatabaseStatus, DifferingCopy } from '../../proto/interface.ts';
import { type CommandContext, collect, type Given, onServer } from '../command-context.ts';
import { confirmationOptions, confirmByName } from '../terminal/prompts.ts';
import { Copies, type Copy, statusOf } from './database-copies.ts';
import { untilStreaming } from './replica-wait.ts';
import {
  compare,
  compareAsTheyAre,
  comparisonJson,
  comparisonOptions,
  comparisonText,
  isGenerated,
  maxRounds,
  repairInRounds,
  repairText,
  type Sides,
  tolerate,
} from './row-repair.ts';

const repairOptions = {
  ...defineOptions('Repair', {
    trust: option.string(
      { placeholder: 'NODE' },
      'Node with the correct copy: the name of the primary or a group member, or HOST:PORT of a replica.',
    ),
    dryRun: option.boolean({ default: false }, 'Only check the trusted copy and show the differences.'),
  }),
  ...comparisonOptions,
  ...confirmationOptions,
} as const;

type Values = Given<typeof repairOptions>;

/** How long the command waits for replicas while none of them copies a snapshot, and how often it looks, in milliseconds. */
const replicaWait = { limitMs: 30_000, tickMs: 100 } as const;

export function addRepairCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('repair <database>')
    .description('Repair all copies of a database and its backup from a trusted copy. Run this on the primary.')
    .option('--with <host:port/database>', 'Also show the differences of this replica; repeatable.', collect, []);
  onServer(context, command, repairOptions, [
    'repair shop --trust node1 --dry-run',
    'repair shop --trust node1 --with 10.0.0.6:3322',
    'repair shop --trust 10.0.0.6:3322 --with-password-file ./password.txt --yes',
  ]).run(async (values, database: string, flags: { readonly with: readonly string[] }) => {
    using copies = new Copies(context, values);
    await copies.connect(database, flags.with);
    if (copies.primary.status.multi !== undefined) {
      throw multiPrimaryRepairError(database);
    }
    await new Repair(context, values, copies, await copies.trusted(values.trust)).run();
  });
}

/** One run of the command. Each step can be repeated, so after an interruption the command starts from the beginning. */
class Repair {
  readonly #context: CommandContext;
  readonly #values: Values;
  readonly #copies: Copies;
  readonly #trusted: Copy;
  readonly #primary: Copy;

  constructor(context: CommandContext, values: Values, copies: Copies, trusted: Copy) {
    this.#context = context;
    this.#values = values;
    this.#copies = copies;
    this.#trusted = trusted;
    this.#primary = copies.primary;
  }

  async run(): Promise<void> {
    const { client, database } = this.#primary;
    await this.#checkIntegrity();
    await this.#showDifferences();
    if (this.#values.dryRun) {
      return this.#print('plan', { changed: false }, `${this.#plan}\nNothing was changed.`);
    }
    if (!this.#values.yes) {
      await confirmByName(this.#plan, database);
    }
    if (this.#trusted !== this.#primary) {
      await this.#repairPrimary();
    }
    await client.verification.repairCopies(database, 'begin');
    const areAllCopied = await this.#copyReplicas();
    const { backups } = await client.verification.repairCopies(database, 'end');
    this.#print('backup', { backups }, backups === 0 ? 'there is no backup' : 'the backup has a new snapshot');
    if (areAllCopied) {
      await this.#awaitLastReports();
    }
    await this.#checkResult();
  }

  #print(step: string, fields: object, text: string): void {
    this.#context.print(this.#values.json, { database: this.#primary.database, step, ...fields }, () => `${text}\n`);
  }

  get #plan(): string {
    const { name: primary, database } = this.#primary;
    const rows = `The primary ${primary} gets the rows of ${this.#trusted.name}. Then all`;
    return `${this.#trusted === this.#primary ? 'All' : rows} replicas of ${database} and its backup get a new snapshot from ${primary}. Each node keeps what is overwritten in the folder "saved" of the database.`;
  }

  async #checkIntegrity(): Promise<void> {
    const { client, database, name } = this.#trusted;
    try {
      await client.verification.checkIntegrity(database);
    } catch (cause) {
      const { code, message, hint } = asQuorateError(cause);
      const hints: Partial<Record<typeof code, string>> = {
        DATABASE_CORRUPT: 'Trust another node, or restore the backup. Nothing was changed.',
        NOT_IMPLEMENTED: 'It runs an earlier version. Upgrade all nodes first.',
      };
      throw new QuorateError(code, `cannot trust ${name}: ${message}`, { hint: hints[code] ?? hint, cause });
    }
    this.#print('integrity', { node: name }, `${name} passes the integrity check`);
  }

  /** What replicas have reported stands in for those that this command cannot reach. */
  async #showDifferences(): Promise<void> {
    for (const copy of this.#primary.status.differences?.copies ?? []) {
      this.#print('reported', copy, `reported: ${differingCopyName(copy)} ${copy.message}`);
    }
    const withoutAddress = this.#copies.withoutAddress.map((name) => ({
      name,
      reason: 'add --with HOST:PORT to see its rows',
    }));
    for (const { name, reason } of [...this.#copies.unreachable, ...withoutAddress]) {
      this.#print('not-compared', { node: name, reason }, `${name} is not compared: ${reason}`);
    }
    for (const copy of this.#copies.all.filter((one) => one !== this.#trusted)) {
      try {
        this.#showComparison(copy, this.#trusted, await this.#compareSomehow(copy));
      } catch (error) {
        // A damaged or lagging replica must not prevent its own repair.
        if (copy === this.#primary || !isQuorateError(error)) {
          throw error;
        }
        const reason = error.message;
        this.#print('not-compared', { node: copy.name, reason }, `${copy.name} is not compared: ${reason}`);
      }
    }
  }

  /** Compares at the same transaction if both can reach it, and otherwise as they are. */
  async #compareSomehow(copy: Copy): Promise<Comparison> {
    const { maxDifferences } = this.#values;
    const pair = [copy, this.#trusted];
    const stopped = pair.filter(({ status }) => !isFollowing(status));
    // A blocked primary cannot commit the marker of a comparison.
    if (stopped.length === 0 && !isBlockedByQuorum(this.#primary.status)) {
      return await compare(this.#context, sidesOf(copy, this.#trusted), { maxDifferences, content: false });
    }
    for (const { name, status } of stopped) {
      const text = `${name} is at transaction ${status.appliedTxId}, so later writes count as differences, too`;
      this.#print('behind', { node: name, txId: status.appliedTxId }, text);
    }
    return await compareAsTheyAre(this.#context, sidesOf(copy, this.#trusted), {
      maxDifferences,
      acceptsStopped: true,
    });
  }

  #showComparison(copy: Copy, reference: Copy, comparison: Comparison): void {
    const { database, ...fields } = comparisonJson(copy.database, reference.name, comparison);
    const text = comparisonText(copy.name, reference.name, comparison).trimEnd();
    this.#print('comparison', { node: copy.name, ...fields }, text);
  }

  /**
   * Gives the primary the rows of the trusted replica. That one tolerates records which do not fit its rows meanwhile, so that it has
   * all writes of the primary, and both can be compared at the same transaction.
   */
  async #repairPrimary(): Promise<void> {
    const { client, database } = this.#trusted;
    const { name } = this.#primary;
    const explain = (cause: unknown): never => {
      throw this.#cannotCatchUp(cause);
    };
    const tolerance = await tolerate(this.#context, client, database).catch(explain);
    const wanted = { maxDifferences: rowsPerRound, content: true, mayGoOn: tolerance.renew };
    await repairInRounds({
      target: this.#primary,
      onPrimary: true,
      tolerance,
      compare: () => compare(this.#context, sidesOf(this.#primary, this.#trusted), wanted).catch(explain),
      continues: (comparison, round) => this.#primaryNeedsRows(comparison, round),
      onRepaired: (summary) =>
        this.#print('rows', { node: name, ...summary }, `${name}: ${repairText(summary).trimEnd()}`),
    });
  }

  /** @throws QuorateError DIVERGED … if overwriting its rows cannot make the primary equal */
  async #primaryNeedsRows(comparison: Comparison, round: number): Promise<boolean> {
    // The primary computes generated columns itself, and the replica gets them with its snapshot.
    if (comparison.differences.every(isGenerated) && !comparison.more) {
      return false;
    }
    this.#requireRepairable(comparison, round);
    if (round === 1) {
      await this.#checkCaughtUpCopy();
    }
    return true;
  }

  /** Later writes of the primary can contradict rows of the replica that belong together, such as those of a full-text index. */
  async #checkCaughtUpCopy(): Promise<void> {
    const { client, database, name } = this.#trusted;
    await client.verification.checkIntegrity(database).catch((cause: unknown) => {
      const { code, message } = asQuorateError(cause);
      const primary = this.#primary;
      throw new QuorateError(code, `${name} does not fit the later writes of the primary: ${message}`, {
        hint: `The primary is unchanged. Write the rows that it lacks again, and then trust it: quorate repair ${primary.database} --trust ${primary.name}`,
        cause,
      });
    });
  }

  #cannotCatchUp(cause: unknown): QuorateError {
    const { code, message } = asQuorateError(cause);
    const { name, database } = this.#primary;
    return new QuorateError(code, `${this.#trusted.name} cannot catch up with the primary: ${message}`, {
      hint: `Repeat the command when it follows again. If it never will, trust the primary; the old content of the replica is saved: quorate repair ${database} --trust ${name}`,
      cause,
    });
  }

  #requireRepairable({ differences }: Comparison, round: number): void {
    const { name, database } = this.#trusted;
    const promotion = this.#copies.isInGroup
      ? `quorate switchover ${database} --to ${name}`
      : `quorate database update ${database} --role primary, and let the others follow it`;
    if (differences.some(({ kind }) => kind !== 'row')) {
      throw new QuorateError(
        'DIVERGED',
        `the schema, sqlite_sequence or a pragma of ${name} differs from the primary`,
        {
          hint: `Make ${name} the primary (${promotion}). Then run the repair there.`,
        },
      );
    }
    if (differences.every(isGenerated)) {
      throw new QuorateError('DIVERGED', `too many generated columns of ${name} differ to find all other differences`, {
        hint: `Make ${name} the primary (${promotion}). Then run the repair there.`,
      });
    }
    if (round > maxRounds) {
      throw new QuorateError('DIVERGED', `the primary still differs from ${name} after ${maxRounds} rounds`, {
        hint: 'Run the command again; it continues with the remaining rows. If clients keep changing them, stop those first.',
      });
    }
  }

  /** Lets connected replicas copy the primary one after the other, so that the others can acknowledge writes. Returns whether none is left. */
  async #copyReplicas(): Promise<boolean> {
    const { clock, timers } = this.#context.runtime;
    const { client, database } = this.#primary;
    const asked = new Set<string>();
    let current: string | undefined;
    for (let progressMs = clock.monotonicMs(); ; await timers.sleep(replicaWait.tickMs)) {
      const status = await statusOf(this.#primary);
      const waiting = reportedReplicas(status);
      const connected = new Set(status.replicas.map(({ replicaId }) => replicaId));
      if (waiting.some(({ copying }) => copying)) {
        progressMs = clock.monotonicMs();
      }
      const isLate = clock.monotonicMs() - progressMs > replicaWait.limitMs;
      const isCopied = (id: string) => connected.has(id) && !waiting.some(({ replicaId }) => replicaId === id);
      if (current !== undefined && !isCopied(current) && !isLate) {
        continue;
      }
      const next = waiting.find(({ replicaId }) => connected.has(replicaId) && !asked.has(replicaId));
      current = next?.replicaId;
      if (next !== undefined) {
        asked.add(next.replicaId);
        this.#print('copy', { node: next.nodeName }, `${next.nodeName} copies the database again`);
        await client.verification.repairCopies(database, 'copy', next.replicaId);
        progressMs = clock.monotonicMs();
      } else if (waiting.length === 0 || isLate) {
        return waiting.length === 0;
      }
    }
  }

  /** The primary forgets a report when it has sent the snapshot, but the replica may repeat it until it has installed that. */
  async #awaitLastReports(): Promise<void> {
    const { clock, timers } = this.#context.runtime;
    for (const copy of this.#copies.all.filter((one) => one !== this.#primary)) {
      await this.#isComparable(copy);
    }
    const endMs = clock.monotonicMs() + replicaWait.limitMs;
    while (reportedReplicas(await statusOf(this.#primary)).length > 0 && clock.monotonicMs() < endMs) {
      await timers.sleep(replicaWait.tickMs);
    }
  }

  /** @throws QuorateError DIVERGED if a copy is left that is known to differ */
  async #checkResult(): Promise<void> {
    const { database, name: primary } = this.#primary;
    const left = new Set((await statusOf(this.#primary)).differences?.copies.map(differingCopyName));
    for (const copy of this.#copies.all.filter((one) => one !== this.#primary && !left.has(one.name))) {
      if (await this.#isComparable(copy)) {
        const wanted = { maxDifferences: this.#values.maxDifferences, content: false };
        const comparison = await compare(this.#context, sidesOf(copy, this.#primary), wanted);
        this.#showComparison(copy, this.#primary, comparison);
        if (comparison.differences.length > 0) {
          left.add(copy.name);
        }
      }
    }
    if (left.size > 0) {
      throw new QuorateError('DIVERGED', `not repaired yet: ${[...left].join(', ')}`, {
        hint: `A replica copies ${primary} when it next connects; one of an earlier version must be upgraded first. If it is gone for good, run on its upstream: quorate database forget-replica ${database} NAME`,
      });
    }
    this.#print(
      'done',
      {},
      `${database} is repaired. Replicas that are not connected copy it again when they connect.`,
    );
  }

  /** Waits until a replica follows. One with a delay or without a connection to its upstream cannot be compared now. */
  async #isComparable({ client, database, status }: Copy): Promise<boolean> {
    if (status.replicator === undefined || status.replicator.delayMs > 0) {
      return false;
    }
    await untilStreaming({ context: this.#context, client, database });
    return true;
  }
}

/** Number of rows that one comparison lists for the repair of a primary. */
const rowsPerRound = 100_000;

function sidesOf(copy: Copy, reference: Copy): Sides {
  return { here: copy.client, database: copy.database, other: reference.client, otherDatabase: reference.database };
}

/** Whether a copy gets new transactions at once. */
function isFollowing({ role, replicator, lastError }: DatabaseStatus): boolean {
  const hasStopped = lastError !== undefined && replicator?.state !== 'streaming';
  const isCurrent = ['streaming', 'idle', 'scheduled'].includes(replicator?.state ?? '') && replicator?.delayMs === 0;
  return role === 'primary' || (isCurrent && !hasStopped);
}

function reportedReplicas({ differences }: DatabaseStatus): DifferingCopy[] {
  return differences?.copies.filter(({ replicaId }) => replicaId !== '') ?? [];
}
