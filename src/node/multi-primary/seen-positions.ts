import type { Database, LocalRecords, Position } from '../../database/interface.ts';
import type { SeenHub } from '../../proto/interface.ts';

/** Size of the records that are read at once while searching, in bytes. */
const stepBytes = 256 * 1024;

type SearchedDatabase = Pick<Database, 'merging'>;

/** Finds out which transactions of the hub a member had seen before each of its own. */
export class SeenPositions {
  readonly #member: SearchedDatabase;
  /** What is known after the last batch. */
  #last: { readonly end: Position; readonly seen: Position } | undefined;

  constructor(member: SearchedDatabase) {
    this.#member = member;
  }

  /**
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

  /** Call this for a batch that is not sent. */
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
  /** The next transaction that has taken rows: until then, nothing else was seen. */
  readonly untilTxId: number;
}

/** Up to where a database had taken the rows of another one after one of its own transactions. */
async function seenAfter({ merging }: SearchedDatabase, own: Position, hubId: Uint8Array): Promise<SeenAfter> {
  // Read before the log: if it changes meanwhile, the log says what it was.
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

/** What subscribers of a publication had seen of its hub, by what they had seen of the publication. */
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
