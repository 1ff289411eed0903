/** Comparing two copies of a database and overwriting the rows that differ, for `quorate verify` and `quorate repair`. */
import { defineOptions, option } from '../../config/interface.ts';
import {
  type Comparison,
  type ComparisonOptions,
  compareNodes,
  type Difference,
  type DifferentRange,
  type NodeClient,
  type RowDifference,
} from '../../grpc-client/interface.ts';
import type { RowRepair } from '../../proto/interface.ts';
import { markerIdBytes, repairMarker } from '../../sqlite/interface.ts';
import type { CommandContext } from '../command-context.ts';
import { untilStreaming } from './replica-wait.ts';

export const comparisonOptions = defineOptions('Verification', {
  withUsername: option.string({ default: 'admin' }, 'User on the server of --with.'),
  withPassword: option.string({ secret: true }, 'Password of that user (default: the token saved by "quorate login").'),
  maxDifferences: option.integer({ default: 1000, min: 1, max: 100_000 }, 'Maximum number of differing rows to list.'),
});

/** Maximum number of comparisons in a repair. Concurrent writes can make several necessary. */
export const maxRounds = 20;

/** The copy that is checked, and the one that is taken as right. */
export interface Sides {
  readonly database: string;
  readonly here: NodeClient;
  readonly other: NodeClient;
  readonly otherDatabase: string;
}

/** If one of the two nodes is the primary, it writes markers. Otherwise this replica asks its upstream to write them. */
async function markerWriter({ database, here, other, otherDatabase }: Sides) {
  const { databases } = await other.status(otherDatabase);
  return databases[0]?.role === 'primary'
    ? other.verification.database(otherDatabase)
    : here.verification.database(database);
}

/** Says in the log that rows of a replica were overwritten. Consumers of change streams may have got the wrong ones from it. */
export async function reportRepair(sides: Sides): Promise<void> {
  const writer = await markerWriter(sides);
  await writer.writeMarker(Buffer.from(repairMarker).toString('hex'));
}

/** Compares two copies at the same transaction. */
export async function compare(
  context: CommandContext,
  sides: Sides,
  wanted: Pick<ComparisonOptions, 'maxDifferences' | 'content' | 'mayGoOn'>,
): Promise<Comparison> {
  const here = sides.here.verification.database(sides.database);
  const reference = sides.other.verification.database(sides.otherDatabase);
  return await compareNodes({
    here,
    reference,
    writer: await markerWriter(sides),
    marker: newMarker(context),
    ...wanted,
  });
}

/** Compares two copies that cannot reach the same transaction, so writes that only one of them has count as differences. */
export function compareAsTheyAre(
  context: CommandContext,
  sides: Sides,
  wanted: Pick<ComparisonOptions, 'maxDifferences' | 'acceptsStopped'>,
): Promise<Comparison> {
  const here = sides.here.verification.database(sides.database);
  const reference = sides.other.verification.database(sides.otherDatabase);
  const marker = newMarker(context);
  return compareNodes({ here, reference, writer: here, marker, content: false, ownHistories: true, ...wanted });
}

function newMarker({ runtime }: CommandContext): string {
  return Buffer.from(runtime.random.bytes(markerIdBytes)).toString('hex');
}

/** What `quorate verify --json` prints. */
export function comparisonJson(database: string, other: string, comparison: Comparison): Record<string, unknown> {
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
export function comparisonText(database: string, other: string, comparison: Comparison): string {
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

/** Whether only stored generated columns differ, which each node computes itself. */
export function isGenerated(difference: Difference): boolean {
  return difference.kind === 'row' && difference.what === 'generated';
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
export function repairText({ repaired, skipped, files }: RepairSummary): string {
  const left = skipped === 0 ? '' : `; skipped ${skipped} that had changed in the meantime`;
  return `repaired ${repaired} rows${left}; old and new rows are saved in ${files.join(', ')}\n`;
}

/** Limits of one request. It is large because unique values can only move between rows of the same request. */
const maxRows = 10_000;
const maxBytes = 8 * 1024 * 1024;

interface RepairSummary {
  readonly repaired: number;
  readonly skipped: number;
  /** Files with the old and new rows, on the machine of the repaired node. */
  readonly files: readonly string[];
}

/** What a command decides and shows in `repairInRounds`. */
interface RepairRounds {
  /** The copy whose rows are overwritten. */
  readonly target: { readonly client: NodeClient; readonly database: string };
  readonly onPrimary: boolean;
  /** Of a replica that continues past records which do not fit its rows. It ends with the repair. */
  readonly tolerance: Tolerance | undefined;
  compare(): Promise<Comparison>;
  /** Whether to overwrite the rows that differ, and compare again. Rounds count from 1. */
  continues(comparison: Comparison, round: number): boolean | Promise<boolean>;
  onRepaired(summary: RepairSummary): void | Promise<void>;
}

/** Compares and overwrites repeatedly, because clients may write meanwhile. Returns the last comparison. */
export async function repairInRounds(rounds: RepairRounds): Promise<Comparison> {
  const { target, onPrimary, tolerance } = rounds;
  try {
    for (let round = 1; ; round += 1) {
      await tolerance?.renew();
      const comparison = await rounds.compare();
      if (!(await rounds.continues(comparison, round))) {
        await tolerance?.end(comparison.differences.every(isGenerated));
        return comparison;
      }
      await rounds.onRepaired(await repairRows(target, comparison, { onPrimary }));
    }
  } catch (error) {
    // The replica also ends a tolerance that is not renewed.
    await tolerance?.end(false).catch(() => {});
    throw error;
  }
}

/** Overwrites the differing rows of a replica, or with `onPrimary` of a primary, with those of the reference. */
async function repairRows(
  { client, database }: RepairRounds['target'],
  { txId, differences }: Comparison,
  { onPrimary }: Pick<RepairRounds, 'onPrimary'>,
): Promise<RepairSummary> {
  let repaired = 0;
  let skipped = 0;
  const files = new Set<string>();
  for (const batch of batchesOf(differences.filter((difference) => difference.kind === 'row'))) {
    const rows = batch.map(rowRepair);
    const answer = await client.verification.repair({ database, txId, table: batch[0]?.table ?? '', rows, onPrimary });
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

interface Tolerance {
  /** Tells the replica that the repair is still running. */
  readonly renew: () => Promise<true>;
  /** @param isEqual whether a comparison found no differences; if not, the replica stops again */
  readonly end: (isEqual: boolean) => Promise<void>;
}

/**
 * Makes a replica continue past rows that do not fit the records of its upstream, until `end` is called.
 * @throws QuorateError why it stops again, if wrong rows are not the reason
 */
export async function tolerate(context: CommandContext, client: NodeClient, database: string): Promise<Tolerance> {
  let renewedAtMs = Number.NEGATIVE_INFINITY;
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
  const end = (isEqual: boolean) => client.verification.setRepairPhase(database, isEqual ? 'equal' : 'given-up');
  return { renew, end };
}
