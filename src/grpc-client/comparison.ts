import { QuorateError } from '../errors/interface.ts';
import type { RangeDigest, SnapshotOverview, SnapshotRow } from '../sqlite/interface.ts';
import { type ComparedNode, type PrepareOptions, pageLimits, rangeLimits } from './compared-node.ts';

/** A difference between two databases. "Here" is the checked database; the other one is the reference. */
export type Difference =
  /** Indexes, views or triggers. */
  | { readonly kind: 'schema' }
  /** sqlite_sequence, user_version or application_id. */
  | { readonly kind: 'state' }
  | { readonly kind: 'table'; readonly table: string; readonly what: 'missing' | 'extra' | 'definition' }
  | RowDifference;

export interface RowDifference {
  readonly kind: 'row';
  readonly table: string;
  /** `generated`: only stored generated columns differ, which each node computes itself. */
  readonly what: 'missing' | 'extra' | 'different' | 'generated';
  /** Encoded as in docs/internals/operations-format.md. */
  readonly key: Uint8Array;
  /** The key by column. */
  readonly readableKey: SnapshotRow['readableKey'];
  /** The row in the checked database if content was requested; empty if it is missing there. */
  readonly found: Uint8Array;
  /** The row in the reference if content was requested; empty if it is extra. */
  readonly row: Uint8Array;
}

/** A range of keys whose rows differ. */
export interface DifferentRange {
  readonly table: string;
  /** Keys by column; absent at the ends of the table. */
  readonly first: SnapshotRow['readableKey'] | undefined;
  readonly last: SnapshotRow['readableKey'] | undefined;
  readonly rowsHere: number;
  readonly rowsThere: number;
}

/** Where an incremental comparison continues. */
export interface ComparisonCursor {
  readonly table: string;
  readonly after: Uint8Array;
}

export interface Comparison {
  /** The transaction at which both databases were compared. */
  readonly txId: number;
  readonly tables: number;
  readonly rows: number;
  readonly sizeBytes: number;
  readonly differences: readonly Difference[];
  readonly ranges: readonly DifferentRange[];
  /** Whether there are more differences than listed. */
  readonly more: boolean;
  /** Where to continue; absent if the comparison is complete. */
  readonly next?: ComparisonCursor | undefined;
}

export interface ComparisonOptions {
  /** The database that is checked. */
  readonly here: ComparedNode;
  /** The database taken as correct. */
  readonly reference: ComparedNode;
  /** The primary, which writes the marker. */
  readonly writer: ComparedNode;
  /** Compare the current states without a marker in the log: for nodes without writes. */
  readonly still?: boolean | undefined;
  /**
   * The databases have histories of their own, like a member of a multi-primary database and its hub. Their current states are
   * compared, without the counters of automatic keys.
   */
  readonly ownHistories?: boolean | undefined;
  /** Only with `ownHistories`: a replica that has stopped is compared as it is. */
  readonly acceptsStopped?: boolean | undefined;
  /** Present for a scrub. */
  readonly routine?: PrepareOptions['routine'];
  /** 16 random bytes in hexadecimal. */
  readonly marker: string;
  /** Maximum number of differing rows to list. */
  readonly maxDifferences: number;
  /** Whether to include full rows, for a repair. */
  readonly content: boolean;
  /** Bytes of rows compared per step. Default: 4 MiB. */
  readonly stepBytes?: number | undefined;
  /** Called in each step with the total bytes compared so far; returns whether to continue. */
  readonly mayGoOn?: ((sizeBytes: number) => boolean | Promise<boolean>) | undefined;
  readonly from?: ComparisonCursor | undefined;
}

type Digests = Pick<RangeDigest, 'digest' | 'generatedDigest'>;

/** Maximum total bytes of listed keys and rows. */
const maxListedBytes = 64 * 1024 * 1024;

/**
 * Compares two databases on running nodes at exactly the same transaction: pins a snapshot on each at a marker, compares
 * digests range by range, and examines the ranges that differ. It holds one range in memory at a time.
 * @throws QuorateError WRONG_DATABASE, WAIT_TIMEOUT; DIVERGED if a node cannot reach the marker; UNAVAILABLE …
 */
export async function compareNodes(options: ComparisonOptions): Promise<Comparison> {
  const {
    here,
    reference,
    writer,
    marker,
    ownHistories = false,
    still = ownHistories,
    acceptsStopped = false,
    routine,
  } = options;
  const nodes = [here, reference];
  const preparations = nodes.map((node) => node.prepare(marker, { acceptsStopped, routine }));
  try {
    const [id, otherId] = await Promise.all(preparations);
    if (!ownHistories && Buffer.compare(id ?? new Uint8Array(0), otherId ?? new Uint8Array(0)) !== 0) {
      throw new QuorateError('WRONG_DATABASE', 'the two databases are not copies of each other', {
        hint: 'Compare a replica with its primary, or with another replica of the same primary.',
      });
    }
    if (still) {
      await Promise.all(nodes.map((node) => node.pin(marker)));
    } else {
      await writer.writeMarker(marker);
    }
    return await new SnapshotComparison(options).run();
  } finally {
    // If one node has refused, the other may still be preparing. A snapshot that cannot be released expires when it is no longer queried.
    await Promise.allSettled(nodes.map((node, index) => preparations[index]?.then(() => node.end(marker))));
  }
}

/** The names of the tables that differ, and `schema` or `state` for other differences. */
export function differingParts(differences: readonly Difference[]): string {
  return [...new Set(differences.map((one) => ('table' in one ? one.table : one.kind)))].join(', ');
}

/** Compares two pinned snapshots. */
class SnapshotComparison {
  readonly #options: ComparisonOptions;
  readonly #differences: Difference[] = [];
  readonly #ranges: DifferentRange[] = [];
  #rows = 0;
  #sizeBytes = 0;
  #rowDifferences = 0;
  /** Counted separately, so that they cannot hide rows whose logged values differ. */
  #generatedDifferences = 0;
  #listedBytes = 0;
  #more = false;

  constructor(options: ComparisonOptions) {
    this.#options = options;
  }

  async run(): Promise<Comparison> {
    const { here, reference, marker, from, ownHistories } = this.#options;
    const [own, other] = await Promise.all([here, reference].map((node) => node.ask(marker, 'overview', {})));
    if (own === undefined || other === undefined || (own.txId !== other.txId && !ownHistories)) {
      throw new QuorateError('WAIT_TIMEOUT', 'the two nodes did not pin the same transaction', {
        hint: 'Run the verification again.',
      });
    }
    const tables = this.#compareOverviews(own, other);
    let next: ComparisonCursor | undefined;
    for (const table of tables.filter((name) => from === undefined || name >= from.table)) {
      next = await this.#compareTable(table, from?.table === table ? from.after : new Uint8Array(0));
      if (next !== undefined) {
        break;
      }
    }
    return {
      txId: own.txId,
      tables: tables.length,
      rows: this.#rows,
      sizeBytes: this.#sizeBytes,
      differences: this.#differences,
      ranges: this.#ranges,
      more: this.#more || this.#hasMoreGenerated,
      next,
    };
  }

  /** Records differences other than rows. Returns the tables whose rows can be compared. */
  #compareOverviews(own: SnapshotOverview, other: SnapshotOverview): string[] {
    if (Buffer.compare(own.schemaDigest, other.schemaDigest) !== 0) {
      this.#differences.push({ kind: 'schema' });
    }
    if (!this.#options.ownHistories && Buffer.compare(own.stateDigest, other.stateDigest) !== 0) {
      this.#differences.push({ kind: 'state' });
    }
    const here = new Map(own.tables.map(({ name, definitionDigest }) => [name, definitionDigest]));
    const comparable: string[] = [];
    for (const { name: table, definitionDigest } of other.tables) {
      const mine = here.get(table);
      here.delete(table);
      if (mine !== undefined && Buffer.compare(mine, definitionDigest) === 0) {
        comparable.push(table);
      } else {
        this.#differences.push({ kind: 'table', table, what: mine === undefined ? 'missing' : 'definition' });
      }
    }
    for (const table of here.keys()) {
      this.#differences.push({ kind: 'table', table, what: 'extra' });
    }
    return comparable;
  }

  async #compareTable(table: string, from: Uint8Array): Promise<ComparisonCursor | undefined> {
    const { here, marker, mayGoOn } = this.#options;
    for (let asked = this.#askRanges(table, from); ;) {
      const theirs = await asked;
      for (const { rows, sizeBytes } of theirs) {
        this.#rows += rows;
        this.#sizeBytes += sizeBytes;
      }
      const last = theirs.at(-1)?.through ?? new Uint8Array(0);
      const goesOn = last.length > 0 && ((await mayGoOn?.(this.#sizeBytes)) ?? true);
      if (goesOn) {
        // The reference reads the next ranges while this node reads the current ones.
        asked = this.#askRanges(table, last);
      }
      await this.#compareRanges(table, theirs, await here.ask(marker, 'measure', { table, ranges: theirs }));
      if (!goesOn) {
        return last.length === 0 ? undefined : { table, after: last };
      }
    }
  }

  #askRanges(table: string, after: Uint8Array): Promise<RangeDigest[]> {
    const { reference, marker, stepBytes = rangeLimits.answerBytes } = this.#options;
    const limits = { ...rangeLimits, answerBytes: stepBytes };
    const asked = reference.ask(marker, 'ranges', { table, after, limits });
    // The error surfaces where this promise is awaited, which does not happen if the other node has already failed.
    asked.catch(() => {});
    return asked;
  }

  async #compareRanges(table: string, theirs: readonly RangeDigest[], own: readonly RangeDigest[]): Promise<void> {
    for (const [i, range] of theirs.entries()) {
      const mine = own[i];
      if (mine !== undefined && this.#differenceOf(mine, range) !== undefined) {
        await this.#lookInto(table, range, mine);
      }
    }
  }

  get #hasMoreGenerated(): boolean {
    return this.#generatedDifferences > this.#options.maxDifferences;
  }

  /** How two ranges or two rows differ. Generated columns are compared only if both nodes have sent their digest. */
  #differenceOf(own: Digests, other: Digests): 'different' | 'generated' | undefined {
    if (Buffer.compare(own.digest, other.digest) !== 0) {
      return 'different';
    }
    const isCompared = own.generatedDigest.length > 0 && other.generatedDigest.length > 0 && !this.#hasMoreGenerated;
    return isCompared && Buffer.compare(own.generatedDigest, other.generatedDigest) !== 0 ? 'generated' : undefined;
  }

  /** Finds the differing rows of a range. */
  async #lookInto(table: string, theirs: RangeDigest, own: RangeDigest): Promise<void> {
    const wanted = new Map<string, SnapshotRow>();
    for await (const row of this.#rowsOf(this.#options.reference, table, theirs, this.#options.content)) {
      wanted.set(keyText(row), row);
    }
    const keys = [...wanted.values()];
    this.#ranges.push({
      table,
      first: theirs.after.length === 0 ? undefined : keys[0]?.readableKey,
      last: theirs.through.length === 0 ? undefined : keys.at(-1)?.readableKey,
      rowsHere: own.rows,
      rowsThere: theirs.rows,
    });
    await this.#compareRows(table, theirs, wanted);
  }

  /** `wanted`: rows of the reference; consumed by this method. */
  async #compareRows(table: string, range: RangeDigest, wanted: Map<string, SnapshotRow>): Promise<void> {
    for await (const row of this.#rowsOf(this.#options.here, table, range, this.#options.content)) {
      const right = wanted.get(keyText(row));
      wanted.delete(keyText(row));
      const what = right === undefined ? 'extra' : this.#differenceOf(row, right);
      if (what !== undefined) {
        this.#note(table, what, row, right);
      }
      if (this.#more) {
        return;
      }
    }
    for (const row of wanted.values()) {
      this.#note(table, 'missing', undefined, row);
    }
  }

  async *#rowsOf(node: ComparedNode, table: string, range: RangeDigest, content: boolean): AsyncGenerator<SnapshotRow> {
    const { marker } = this.#options;
    for (let after = range.after; ;) {
      const request = { table, range: { after, through: range.through }, limits: { ...pageLimits, content } };
      const { rows, done } = await node.ask(marker, 'rows', request);
      yield* rows;
      const last = rows.at(-1);
      if (done || last === undefined) {
        return;
      }
      after = last.key;
    }
  }

  #note(
    table: string,
    what: RowDifference['what'],
    own: SnapshotRow | undefined,
    right: SnapshotRow | undefined,
  ): void {
    if (this.#rowDifferences >= this.#options.maxDifferences || this.#listedBytes >= maxListedBytes) {
      this.#more = true;
      return;
    }
    const isGenerated = what === 'generated';
    this.#generatedDifferences += Number(isGenerated);
    const row = own ?? right;
    if (row !== undefined && !(isGenerated && this.#hasMoreGenerated)) {
      this.#rowDifferences += Number(!isGenerated);
      this.#listedBytes += row.key.length + (own?.row.length ?? 0) + (right?.row.length ?? 0);
      const { key, readableKey } = row;
      const nothing = new Uint8Array(0);
      const found = own?.row ?? nothing;
      this.#differences.push({ kind: 'row', table, what, key, readableKey, found, row: right?.row ?? nothing });
    }
  }
}

function keyText({ key }: SnapshotRow): string {
  return Buffer.from(key).toString('latin1');
}
