import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  type Comparison,
  type ComparisonOptions,
  compareNodes,
  type Difference,
  type DifferentRange,
  type NodeClient,
  type RowDifference,
} from '../../grpc-client/interface.ts';
import type { DatabaseStatus, RowRepair } from '../../proto/interface.ts';
import { type CommandContext, type Given, onServer } from '../command-context.ts';
import { type DatabaseAddress, parseDatabaseAddress } from './database-options.ts';
import { untilStreaming } from './replica-wait.ts';

const withOptions = defineOptions('Verification', {
  withUsername: option.string({ default: 'admin' }, 'User on the server of --with.'),
  withPassword: option.string({ secret: true }, 'Password of that user (default: the token saved by "quorate login").'),
  maxDifferences: option.integer({ default: 1000, min: 1, max: 100_000 }, 'Maximum number of differing rows to list.'),
});

/** Maximum number of comparisons in a repair. Concurrent writes can make several necessary. */
const maxRounds = 20;

/** How often a member is compared with its hub, and the time between, in milliseconds: rows on their way differ for a moment. */
const hubRounds = 10;
const hubPauseMs = 200;

type Values = Given<typeof withOptions>;

interface Flags {
  readonly with?: string;
  readonly repair?: true;
}

interface Sides {
  readonly database: string;
  readonly here: NodeClient;
  readonly other: NodeClient;
  readonly otherDatabase: string;
  /** As the user wrote it. */
  readonly otherName: string;
}

export function addVerifyCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('verify <database>')
    .description('Compare a database with its copy on another node, row by row. Both stay available.')
    .option(
      '--with <host:port/database>',
      'The other node (default: what the database is copied from); /database is optional.',
    )
    .option('--repair', 'Overwrite differing rows of this replica with those of the other node.');
  onServer(context, command, withOptions, [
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
    const sides = { database, here, other, otherDatabase: address.database, otherName };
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
  const { hub = '', state } = status?.multi ?? {};
  if (hub === '') {
    throw new QuorateError('INVALID_ARGUMENT', 'missing option: --with', {
      hint: 'Add --with HOST:PORT of the other node.',
    });
  }
  const comparison = await compareWithHub(context, values, database, hub);
  printComparison(context, values.json, database, hub, comparison);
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
  { runtime }: CommandContext,
  { client: { verification }, maxDifferences }: Values,
  database: string,
  hub: string,
): Promise<Comparison> {
  const [here, reference] = [verification.database(database), verification.database(hub)];
  let lasting: ReadonlySet<string> | undefined;
  for (let round = 1; ; round += 1) {
    const marker = Buffer.from(runtime.random.bytes(16)).toString('hex');
    const options = { here, reference, writer: here, marker, maxDifferences, content: false, ownHistories: true };
    const comparison = await compareNodes(options);
    const differences = comparison.differences.filter((one) => lasting?.has(nameOf(one)) ?? true);
    if (differences.length === 0 || round === hubRounds) {
      return { ...comparison, differences, ranges: differences.length === 0 ? [] : comparison.ranges };
    }
    lasting = new Set(differences.map(nameOf));
    await runtime.timers.sleep(hubPauseMs);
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
  const stopped = await continued(context, sides.here, sides.database);
  let before: readonly Difference[] = [];
  try {
    for (let round = 1; ; round += 1) {
      const comparison = await compare(context, sides, { maxDifferences, content: true, mayGoOn: stopped?.renew });
      show(comparison);
      if (round === maxRounds || !isRepairable(comparison.differences, before)) {
        await stopped?.end(comparison.differences.every(isGenerated));
        return comparison;
      }
      before = comparison.differences;
      const summary = await repairReplica(sides.here, sides.database, comparison);
      context.print(json, { database: sides.database, ...summary }, () => repairText(summary));
    }
  } catch (error) {
    await stopped?.end(false);
    throw error;
  }
}

function isGenerated(difference: Difference): boolean {
  return difference.kind === 'row' && difference.what === 'generated';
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

/** If one of the two nodes is the primary, it writes the marker. Otherwise this replica asks its upstream to write it. */
async function compare(
  context: CommandContext,
  sides: Sides,
  wanted: Pick<ComparisonOptions, 'maxDifferences' | 'content' | 'mayGoOn'>,
): Promise<Comparison> {
  const here = sides.here.verification.database(sides.database);
  const reference = sides.other.verification.database(sides.otherDatabase);
  const { databases } = await sides.other.status(sides.otherDatabase);
  return await compareNodes({
    here,
    reference,
    writer: databases[0]?.role === 'primary' ? reference : here,
    marker: Buffer.from(context.runtime.random.bytes(16)).toString('hex'),
    ...wanted,
  });
}

/** Only rows can be repaired; other differences need a new copy. */
function hintFor(database: string, other: string, differences: readonly Difference[]): string {
  if (differences.every(isGenerated)) {
    return `Versions of SQLite compute some generated columns differently. Run both nodes with the same version of Node.js, then repair the replica: quorate verify ${database} --with ${other} --repair`;
  }
  return differences.every(({ kind }) => kind === 'row')
    ? `If ${database} here is a replica, repair it: quorate verify ${database} --with ${other} --repair`
    : `Not only rows differ. If ${database} here is a replica, copy it again: quorate database rejoin ${database} --snapshot`;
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

/** What `quorate verify --json` prints. */
function comparisonJson(database: string, other: string, comparison: Comparison): Record<string, unknown> {
  const { txId, tables, rows, sizeBytes, ranges, more } = comparison;
  return {
    database,
    with: other,
    equal: comparison.differences.length === 0,
    txId,
    tables,
    rows,
    sizeBytes,
    ranges,
    differences: comparison.differences.map(differenceJson),
    more,
  };
}

function differenceJson(difference: Difference): Record<string, unknown> {
  if (difference.kind !== 'row') {
    return { ...difference };
  }
  const { kind, table, what, readableKey } = difference;
  return { kind, table, what, key: readableKey };
}

/** The same as text. */
function comparisonText(database: string, other: string, comparison: Comparison): string {
  const { txId, tables, rows, differences, ranges, more } = comparison;
  const compared = `${tables} tables and ${rows} rows at transaction ${txId}`;
  if (differences.length === 0) {
    return `${database} matches ${other}: ${compared}\n`;
  }
  const lines = [
    `${database} differs from ${other}: ${compared}`,
    ...ranges.map(rangeText),
    ...differences.map(differenceText),
    ...(more ? ['there are more differences; to list them, raise --max-differences'] : []),
  ];
  return `${lines.join('\n')}\n`;
}

function rangeText({ table, first, last, rowsHere, rowsThere }: DifferentRange): string {
  const from = first === undefined ? 'the start' : JSON.stringify(first);
  const to = last === undefined ? 'the end' : JSON.stringify(last);
  return `  ${table}, from ${from} to ${to}: ${rowsHere} rows here, ${rowsThere} there`;
}

function differenceText(difference: Difference): string {
  switch (difference.kind) {
    case 'schema':
      return '  indexes, views or triggers differ';
    case 'state':
      return '  sqlite_sequence, user_version or application_id differs';
    case 'table':
      return `  table ${difference.table}: ${difference.what === 'definition' ? 'different definition' : difference.what}`;
    case 'row':
      return `  ${difference.table} ${JSON.stringify(difference.readableKey)}: ${isGenerated(difference) ? 'different generated column' : difference.what}`;
  }
}

/** A summary of a repair. */
function repairText({ repaired, skipped, files }: RepairSummary): string {
  const left = skipped === 0 ? '' : `; skipped ${skipped} that had changed in the meantime`;
  return `repaired ${repaired} rows${left}; old and new rows are saved in ${files.join(', ')}\n`;
}

/** Limits of one request. It is large because unique values can only move between rows of the same request. */
const maxRows = 10_000;
const maxBytes = 8 * 1024 * 1024;

interface RepairSummary {
  readonly repaired: number;
  readonly skipped: number;
  /** Files with the old and new rows, on the replica's machine. */
  readonly files: readonly string[];
}

/** Overwrites the differing rows of a replica with those of the reference. */
async function repairReplica(
  client: NodeClient,
  database: string,
  { txId, differences }: Comparison,
): Promise<RepairSummary> {
  let repaired = 0;
  let skipped = 0;
  const files = new Set<string>();
  for (const batch of batchesOf(differences.filter((difference) => difference.kind === 'row'))) {
    const rows = batch.map(rowRepair);
    const answer = await client.verification.repair({ database, txId, table: batch[0]?.table ?? '', rows });
    repaired += answer.repaired;
    skipped += answer.skipped;
    files.add(answer.file);
  }
  return { repaired, skipped, files: [...files] };
}

function* batchesOf(rows: readonly RowDifference[]): Generator<readonly RowDifference[]> {
  let batch: RowDifference[] = [];
  let sizeBytes = 0;
  for (const row of rows) {
    if (batch.length >= maxRows || sizeBytes >= maxBytes || (batch[0] !== undefined && batch[0].table !== row.table)) {
      yield batch;
      batch = [];
      sizeBytes = 0;
    }
    batch.push(row);
    sizeBytes += row.key.length + row.found.length + row.row.length;
  }
  if (batch.length > 0) {
    yield batch;
  }
}

function rowRepair({ key, found, row }: RowDifference): RowRepair {
  return { key: Buffer.from(key), found: Buffer.from(found), row: Buffer.from(row) };
}

/** How often the repair is renewed, in milliseconds. The replica aborts a repair that is not renewed. */
const renewalIntervalMs = 10_000;

/**
 * Makes a replica that stopped at a wrong row continue past such rows while it is repaired; undefined if it has not stopped.
 * @throws QuorateError why it stops again, if wrong rows are not the reason
 */
async function continued(context: CommandContext, client: NodeClient, database: string) {
  const { databases } = await client.status(database);
  if (databases[0]?.replicator?.state !== 'diverged') {
    return undefined;
  }
  let renewedAtMs = Number.NEGATIVE_INFINITY;
  /** Tells the replica that the repair is still running. */
  const renew = async (): Promise<true> => {
    const nowMs = context.runtime.clock.monotonicMs();
    if (nowMs - renewedAtMs >= renewalIntervalMs) {
      renewedAtMs = nowMs;
      await client.verification.setRepairPhase(database, 'goes-on');
    }
    return true;
  };
  await renew();
  await untilStreaming({ context, client, database });
  /** @param isEqual whether a comparison found no differences; if not, the replica stops again */
  const end = (isEqual: boolean) => client.verification.setRepairPhase(database, isEqual ? 'equal' : 'given-up');
  return { renew, end };
}
