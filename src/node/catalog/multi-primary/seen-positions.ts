/**
 * A member pulls the hub's rows in transactions of its own, whose records say which position of the hub it had before and after. This file
 * reads from them what the member had seen when it wrote.
 */
import type { Database, LocalRecords, Position } from '../../../database/interface.ts';
import type { SeenHub } from '../../../proto/interface.ts';

/** Size of the records that are read at once while searching, in bytes. */
const readChunkBytes = 256 * 1024;

type SearchedDatabase = Pick<Database, 'merging'>;

/**
 * Finds out, for each transaction of a member, up to which position it had pulled the hub's rows. With that, the hub can distinguish a
 * concurrent write from one that knowingly replaces a value.
 */
export class SeenPositions {
  readonly #member: SearchedDatabase;
  /** The end of the last batch, and the hub position that the member had seen there. It saves a search in the log for the next batch. */
  #lastBatch: { readonly end: Position; readonly seen: Position } | undefined;

  constructor(member: SearchedDatabase) {
    this.#member = member;
  }

  /**
   * Returns the hub position that the member had seen at the start of a batch, and after each pull within it.
   * @param after the transaction before the batch
   * @param hubId id of the hub's database
   */
  async positionsForBatch(batch: LocalRecords, after: Position, hubId: Uint8Array): Promise<SeenHub[]> {
    const known = batch.pulls[0]?.before ?? this.#cachedSeenAt(after);
    const first = known ?? (await findSeenPosition(this.#member, batch.end, hubId)).seen;
    this.#lastBatch = { end: after, seen: first };
    this.skipBatch(batch, after);
    return [{ fromTxId: 0, ...first }, ...batch.pulls.map(({ txId, after: next }) => ({ fromTxId: txId, ...next }))];
  }

  /** Advances past a batch that is not sent. */
  skipBatch({ pulls, end }: LocalRecords, after: Position): void {
    const seen = pulls.at(-1)?.after ?? this.#cachedSeenAt(after);
    this.#lastBatch = seen && { end, seen };
  }

  #cachedSeenAt({ txId, term }: Position): Position | undefined {
    const { end, seen } = this.#lastBatch ?? {};
    return end?.txId === txId && end.term === term ? seen : undefined;
  }
}

interface SeenPosition {
  readonly seen: Position;
  /** The next transaction that pulled rows. `seen` holds for all transactions before it. */
  readonly untilTxId: number;
}

/** The position up to which a database had pulled the rows of another one, at the time of one of its own transactions. */
async function findSeenPosition(
  { merging }: SearchedDatabase,
  localPosition: Position,
  hubId: Uint8Array,
): Promise<SeenPosition> {
  // Read the current position before the log. If a pull moves it in between, the record of that pull has the earlier value.
  const { merged: current } = await merging.pulledPosition(hubId);
  for (let after = localPosition; ;) {
    const batch = await merging.localRecords(after, readChunkBytes);
    const [next] = batch?.pulls ?? [];
    if (batch === undefined || next !== undefined) {
      return { seen: next?.before ?? current, untilTxId: next?.txId ?? Number.POSITIVE_INFINITY };
    }
    after = batch.end;
  }
}

/**
 * A subscriber pulls from a publication, which has a log of its own. This translates the positions of the publication that it had seen into
 * positions of the hub. A position that the publication's log no longer covers becomes 0.
 */
export async function translateSeenToHub(
  publication: Pick<Database, 'merging' | 'source'>,
  seen: readonly SeenHub[],
  hubId: Uint8Array,
): Promise<SeenHub[]> {
  const found: SeenHub[] = [];
  let last: SeenPosition | undefined;
  for (const { fromTxId, txId, term } of seen) {
    const isInLog = txId > 0 && txId + 1 >= publication.source.firstTxId() && Number.isSafeInteger(txId + 1);
    if (isInLog && (last === undefined || txId >= last.untilTxId)) {
      last = await findSeenPosition(publication, { txId, term }, hubId);
    }
    found.push({ fromTxId, ...(isInLog && last !== undefined ? last.seen : { txId: 0, term: 0 }) });
  }
  return found;
}
