import type { Database, LocalRecords, Position } from '../../database/interface.ts';
import type { SeenHub } from '../../proto/interface.ts';

/** Size of the records that are read at once while searching, in bytes. */
const stepBytes = 256 * 1024;

type SearchedDatabase = Pick<Database, 'merging'>;

/**
 * Finds out, for each transaction of a member, up to which position it had pulled the hub's rows. With that, the hub can distinguish a
 * concurrent write from one that knowingly replaces a value.
 */
export class SeenPositions {
  readonly #member: SearchedDatabase;
  /** The end of the last batch, and the hub position that the member had seen there. It saves a search in the log for the next batch. */
  #last: { readonly end: Position; readonly seen: Position } | undefined;

  constructor(member: SearchedDatabase) {
    this.#member = member;
  }

  /**
   * Returns the hub position that the member had seen at the start of a batch, and after each pull within it.
   * @param after the transaction before the batch
   * @param hubId id of the hub's database
   */
  async of(batch: LocalRecords, after: Position, hubId: Uint8Array): Promise<SeenHub[]> {
    const known = batch.taken[0]?.before ?? this.#after(after);
    const first = known ?? (await seenAfter(this.#member, batch.end, hubId)).seen;
    this.#last = { end: after, seen: first };
    this.skip(batch, after);
    return [{ fromTxId: 0, ...first }, ...batch.taken.map(({ txId, after: next }) => ({ fromTxId: txId, ...next }))];
  }

  /** Advances past a batch that is not sent. */
  skip({ taken, end }: LocalRecords, after: Position): void {
    const seen = taken.at(-1)?.after ?? this.#after(after);
    this.#last = seen && { end, seen };
  }

  #after({ txId, term }: Position): Position | undefined {
    const { end, seen } = this.#last ?? {};
    return end?.txId === txId && end.term === term ? seen : undefined;
  }
}

interface SeenAfter {
  readonly seen: Position;
  /** The next transaction that pulled rows. `seen` holds for all transactions before it. */
  readonly untilTxId: number;
}

/** The position up to which a database had pulled the rows of another one, at the time of one of its own transactions. */
async function seenAfter({ merging }: SearchedDatabase, own: Position, hubId: Uint8Array): Promise<SeenAfter> {
  // Read the current position before the log. If a pull moves it in between, the record of that pull has the earlier value.
  const { merged: current } = await merging.taken(hubId);
  for (let after = own; ; ) {
    const batch = await merging.localRecords(after, stepBytes);
    const [next] = batch?.taken ?? [];
    if (batch === undefined || next !== undefined) {
      return { seen: next?.before ?? current, untilTxId: next?.txId ?? Number.POSITIVE_INFINITY };
    }
    after = batch.end;
  }
}

/**
 * Translates the positions of a publication that a subscriber had seen into positions of the hub. A position that the publication's log no
 * longer covers becomes 0.
 */
export async function seenThrough(
  publication: Pick<Database, 'merging' | 'source'>,
  seen: readonly SeenHub[],
  hubId: Uint8Array,
): Promise<SeenHub[]> {
  const found: SeenHub[] = [];
  let last: SeenAfter | undefined;
  for (const { fromTxId, txId, term } of seen) {
    const isKnown = txId > 0 && txId + 1 >= publication.source.firstTxId() && Number.isSafeInteger(txId + 1);
    if (isKnown && (last === undefined || txId >= last.untilTxId)) {
      last = await seenAfter(publication, { txId, term }, hubId);
    }
    found.push({ fromTxId, ...(isKnown && last !== undefined ? last.seen : { txId: 0, term: 0 }) });
  }
  return found;
}
