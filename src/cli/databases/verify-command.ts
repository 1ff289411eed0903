import type { Command } from 'commander';
import { replicaIdOf } from '../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import { type Comparison, type Difference, differingParts } from '../../grpc-client/interface.ts';
import type { DatabaseStatus, DifferenceReport } from '../../proto/interface.ts';
import { type CommandContext, type Given, onServer } from '../command-context.ts';
import { type Copy, copyAt } from './database-copies.ts';
import { type DatabaseAddress, parseDatabaseAddress } from './database-options.ts';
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
  reportRepair,
  type Sides,
  tolerate,
} from './row-repair.ts';

/** How often a member is compared with its hub, and the time between, in milliseconds: rows on their way differ for a moment. */
const hubRounds = 10;
const hubPauseMs = 200;

type Values = Given<typeof comparisonOptions>;

interface Flags {
  readonly with?: string;
  readonly repair?: true;
}

export function addVerifyCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('verify <database>')
    .description('Compare a database with its copy on another node, row by row. Both stay available.')
    .option('--with <host:port/database>', 'Node to compare with (default: the upstream); /database is optional.')
    .option('--repair', 'Overwrite differing rows of this replica with those of the other node.');
  onServer(context, command, comparisonOptions, [
    'verify shop --with 10.0.0.5:3322',
    'verify shop --with 10.0.0.5:3322/shop --with-password-file ./password.txt --json',
    'verify shop --with 10.0.0.5:3322 --repair',
    'verify shop',
  ]).run(async (values, database: string, flags: Flags) => {
    const { client: here, maxDifferences, json } = values;
    const [status] = (await here.status(database)).databases;
    const upstream = status && upstreamOf(status);
    const otherName = flags.with ?? upstream;
    if (otherName === undefined) {
      return await verifyMember(context, values, database, status);
    }
    const address = otherAddress(otherName, upstream, database);
    using other = await context.connectAs(address, values, values.withUsername, values.withPassword);
    const sides = { database, here, other, otherDatabase: address.database };
    const show = (comparison: Comparison) => printComparison(context, json, database, otherName, comparison);
    const comparing = flags.repair
      ? repairAll(context, sides, { maxDifferences, json, show })
      : compare(context, sides, { maxDifferences, content: false });
    const left = await comparing.catch((error: unknown) => {
      throw withUpstream(error, database, upstream);
    });
    if (!flags.repair) {
      show(left);
    }
    await reportResult(sides, left);
    refuseDifferences(database, otherName, left.differences);
  });
}

/** Address of the database that a replica follows; undefined for what is compared with a database on its own server. */
function upstreamOf({ role, replication, publication, multi }: DatabaseStatus): string | undefined {
  if (role !== 'replica' || replication === undefined || publication?.source || multi?.hub) {
    return undefined;
  }
  const { primaryHost: host, primaryPort, primaryDatabase } = replication;
  return `${host.includes(':') ? `[${host}]` : host}:${primaryPort}/${primaryDatabase}`;
}

/** Names the upstream if a replica was compared with another database. That of a publication has another name than its source. */
function withUpstream(error: unknown, database: string, upstream: string | undefined): unknown {
  return isQuorateError(error) && error.code === 'WRONG_DATABASE' && upstream !== undefined
    ? new QuorateError(error.code, error.message, {
        hint: `${database} is a copy of ${upstream}. To compare them: quorate verify ${database}`,
        cause: error,
      })
    : error;
}

/** Compares a member of a multi-primary database with the replica of its hub on the same server. */
async function verifyMember(
  context: CommandContext,
  values: Values,
  database: string,
  status: DatabaseStatus | undefined,
): Promise<void> {
  const { source = '' } = status?.publication ?? {};
  if (source !== '') {
    return await verifyPublication(context, values, database, source);
  }
  const { hub = '', state, lastError } = status?.multi ?? {};
  if (hub === '') {
    throw new QuorateError('INVALID_ARGUMENT', 'missing option: --with', {
      hint: 'Add --with HOST:PORT of the other node.',
    });
  }
  const comparison = await compareWithHub(context, values, database, hub);
  printComparison(context, values.json, database, hub, comparison);
  if (lastError?.code === 'DIVERGED') {
    throw new QuorateError('DIVERGED', lastError.message, { hint: lastError.hint });
  }
  if (state !== 'connected') {
    throw new QuorateError('UNAVAILABLE', `the hub cannot be reached, so its copy ${hub} may be outdated`, {
      hint: `Compare again when it is connected: quorate status ${database}`,
    });
  }
  if (comparison.differences.length > 0) {
    throw new QuorateError('DIVERGED', `${database} differs from its hub`, {
      hint: `Are there writes that the hub does not have yet? Check: quorate status ${database}`,
      details: { differences: comparison.differences.length },
    });
  }
}

/** Compares a publication with the published part of its source on the same server. */
async function verifyPublication(
  context: CommandContext,
  { client, json }: Values,
  database: string,
  source: string,
): Promise<void> {
  const { rows, different } = await client.publications.verify(database, source);
  context.print(
    json,
    { database, with: source, rows, different },
    () => `${rows} rows compared, ${different} differences\n`,
  );
  if (different > 0) {
    throw new QuorateError('DIVERGED', `${database} differed from ${source}`, {
      hint: 'The rows were corrected. If this happens again, check the disk.',
      details: { differences: different },
    });
  }
}

/** Compares until there are no differences. Only those that were there each time are reported. */
async function compareWithHub(
  context: CommandContext,
  { client, maxDifferences }: Values,
  database: string,
  hub: string,
): Promise<Comparison> {
  const sides = { here: client, database, other: client, otherDatabase: hub };
  let lasting: ReadonlySet<string> | undefined;
  for (let round = 1; ; round += 1) {
    const comparison = await compareAsTheyAre(context, sides, { maxDifferences });
    const differences = comparison.differences.filter((one) => lasting?.has(nameOf(one)) ?? true);
    if (differences.length === 0 || round === hubRounds) {
      return { ...comparison, differences, ranges: differences.length === 0 ? [] : comparison.ranges };
    }
    lasting = new Set(differences.map(nameOf));
    await context.runtime.timers.sleep(hubPauseMs);
  }
}

function nameOf(difference: Difference): string {
  const { kind } = difference;
  return kind === 'row'
    ? `${difference.table} ${Buffer.from(difference.key).toString('hex')}`
    : kind === 'table'
      ? difference.table
      : kind;
}

interface RepairOptions {
  readonly maxDifferences: number;
  readonly json: boolean;
  readonly show: (comparison: Comparison) => void;
}

/**
 * Compares and repairs until there are no differences, or none that can be repaired. Returns the last comparison. Meanwhile, a
 * replica that had stopped at a wrong row continues past such rows.
 */
async function repairAll(context: CommandContext, sides: Sides, options: RepairOptions): Promise<Comparison> {
  const { maxDifferences, json, show } = options;
  const { databases } = await sides.here.status(sides.database);
  const hasStopped = databases[0]?.replicator?.state === 'diverged';
  const stopped = hasStopped ? await tolerate(context, sides.here, sides.database) : undefined;
  let before: readonly Difference[] = [];
  const last = await repairInRounds({
    target: { client: sides.here, database: sides.database },
    onPrimary: false,
    tolerance: stopped,
    compare: () => compare(context, sides, { maxDifferences, content: true, mayGoOn: stopped?.renew }),
    continues: (comparison, round) => {
      show(comparison);
      const mayHelp = round < maxRounds && isRepairable(comparison.differences, before);
      before = comparison.differences;
      return mayHelp;
    },
    onRepaired: async (summary) => {
      context.print(json, { database: sides.database, ...summary }, () => repairText(summary));
      await reportRepair(sides);
    },
  });
  if (hasStopped) {
    // The records with which it has caught up have overwritten wrong rows, too.
    await reportRepair(sides);
  }
  return last;
}

/** A repair computes generated columns again. If they still differ afterwards, another round cannot help. */
function isRepairable(differences: readonly Difference[], repaired: readonly Difference[]): boolean {
  const recomputed = new Set(repaired.filter(isGenerated).map(nameOf));
  return differences.some((one) => one.kind === 'row' && !(isGenerated(one) && recomputed.has(nameOf(one))));
}

/** @param upstream of a replica, which can have another name there */
function otherAddress(text: string, upstream: string | undefined, database: string): DatabaseAddress {
  const sameName = text.includes('/') ? text : `${text}/${database}`;
  return parseDatabaseAddress('--with', upstream?.startsWith(`${text}/`) ? upstream : sameName);
}

/**
 * Records the result on the replica, which passes it on to the primary. For a replica of an earlier version, it goes to the other node.
 * That two replicas are equal says nothing about the primary.
 */
async function reportResult(sides: Sides, { differences }: Comparison): Promise<void> {
  const here = await copyAt(sides.here, sides.database);
  const other = await copyAt(sides.other, sides.otherDatabase);
  const [replica, reference] = here.status.role === 'primary' ? ([other, here] as const) : ([here, other] as const);
  if (differences.length === 0 && reference.status.role !== 'primary') {
    return;
  }
  const message = `differs from ${reference.name} in ${differingParts(differences)}`;
  const reports = differences.length === 0 ? [] : [{ nodeName: replica.name, message, atMs: Date.now() }];
  if (!(await sendReport(replica, '', reports))) {
    await sendReport(reference, replicaIdOf(replica.nodeId, replica.database), reports);
  }
}

/** Returns false if the node runs an earlier version, or does not let this user speak for that replica. */
async function sendReport(
  { client, database }: Copy,
  replicaId: string,
  reports: DifferenceReport[],
): Promise<boolean> {
  try {
    await client.verification.report({ database, replicaId, reports });
    return true;
  } catch (error) {
    if (isQuorateError(error) && (error.code === 'NOT_IMPLEMENTED' || error.code === 'PERMISSION_DENIED')) {
      return false;
    }
    throw error;
  }
}

/** Only rows can be repaired; other differences need a new copy. */
function hintFor(database: string, other: string, differences: readonly Difference[]): string {
  if (differences.every(isGenerated)) {
    return `Versions of SQLite compute some generated columns differently. Run both nodes with the same version of Node.js, then repair the replica: quorate verify ${database} --with ${other} --repair`;
  }
  const repair = `Either copy may be the right one. On the primary: quorate repair ${database} --trust NODE.`;
  return differences.every(({ kind }) => kind === 'row')
    ? `${repair} If only this replica is wrong: quorate verify ${database} --with ${other} --repair`
    : `${repair} Not only rows differ; if only this replica is wrong, copy it again: quorate database rejoin ${database} --snapshot`;
}

function refuseDifferences(database: string, other: string, differences: readonly Difference[]): void {
  if (differences.length > 0) {
    throw new QuorateError('DIVERGED', `${database} differs from ${other}`, {
      hint: hintFor(database, other, differences),
      details: { differences: differences.length },
    });
  }
}

function printComparison(
  context: CommandContext,
  json: boolean,
  database: string,
  other: string,
  comparison: Comparison,
): void {
  context.print(json, comparisonJson(database, other, comparison), () => comparisonText(database, other, comparison));
}
