/**
 * How far a hub has merged each member, and how far a member has applied its hub. A position changes in the same transaction as the rows
 * that it covers, and is replicated as the `merge` operation of the log.
 *
 * Merge positions also say how far a publication or a collection has applied a source.
 */
import { createHash } from 'node:crypto';
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { locate, type Position, type TermStart, type VisibleHistory } from '../../position/interface.ts';
import type { ByteReader } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { mergeProgressTable } from '../tables/internal-schema.ts';

/** How far a database has merged another one. */
export interface MergePosition {
  /** On the hub: the last merged transaction of a member. On a member: the last transaction of the hub that it has applied. */
  readonly merged: Position;
  /**
   * On a member: its own transaction up to which the hub has all changes of clients. On the hub: holds a fingerprint, see
   * `toStoredMemberPosition`.
   */
  readonly own: Position;
}

/** The last transaction of a member that its hub has merged. */
export interface MergedTransaction extends Position {
  /** The first 48 bits of its hash; 0 if it is not known, because a node of an earlier version has merged or reported it. */
  readonly fingerprint: number;
}

/** What a hub has merged before the first transaction of a member. */
export const noTransaction: MergedTransaction = { txId: 0, term: 0, fingerprint: 0 };

/**
 * The position that a hub stores for a member. The hub has no use for `own`, so `own.term` holds the fingerprint. Earlier versions
 * replicate this number, and reset it to 0 when they merge, so it never belongs to another transaction.
 */
export function toStoredMemberPosition({ txId, term, fingerprint }: MergedTransaction): MergePosition {
  return { merged: { txId, term }, own: { txId: 0, term: fingerprint } };
}

/** When a change was made, by the hybrid clock of its writer. */
export interface ChangeTime {
  readonly timeMs: number;
  readonly timeCounter: number;
}

/** The operation `merge`: changes the position in the transaction that contains the merged rows. */
export interface MergeOperation {
  /** Id of the other database, 16 bytes. */
  readonly source: Uint8Array;
  /** The position before, for undoing the transaction. */
  readonly before: MergePosition;
  readonly after: MergePosition;
  /** On the hub: the time of the member's transaction. It decides later conflicts. */
  readonly time: ChangeTime;
  /** On the hub: the first merged transaction whose result differs from the member's; 0 if there is none. */
  readonly alteredFrom: number;
}

/** The transactions of a member that the hub has merged in one. */
export interface MergedRun extends ChangeTime {
  /** The first of these transactions whose changes are not exactly the same on the hub; 0 if there is none. */
  readonly alteredFrom: number;
}

const databaseIdBytes = 16;

/** Identifies a source. Each source of a collection has its own position, even if two are copies of the same database. */
interface SourceIdentity {
  readonly databaseId: Uint8Array;
  readonly source?: { readonly name: string } | undefined;
}

/** Id of the position for a source. If there are several, the first half depends on the name, and the other one on the database. */
export function mergePositionId({ databaseId, source }: SourceIdentity): Uint8Array {
  return source === undefined ? databaseId : Buffer.concat([halfIdHashOf(source.name), halfIdHashOf(databaseId)]);
}

function halfIdHashOf(value: string | Uint8Array): Uint8Array {
  return createHash('sha256')
    .update(value)
    .digest()
    .subarray(0, databaseIdBytes / 2);
}

/** Shared by all calls, because allocating a buffer costs more than encoding an operation. */
const writer = new ByteWriter(64 * 1024);

const zeroPosition = { txId: 0, term: 0 };
/** The position before anything was merged. */
export const initialMergePosition: MergePosition = { merged: zeroPosition, own: zeroPosition };
const nothingMerged: MergedRun = { timeMs: 0, timeCounter: 0, alteredFrom: 0 };

export function isLater(one: ChangeTime, other: ChangeTime): boolean {
  return one.timeMs > other.timeMs || (one.timeMs === other.timeMs && one.timeCounter > other.timeCounter);
}

/** The merged positions, in a table that is replicated through the log. */
export class MergePositions {
  readonly #find: StatementSync;
  readonly #insert: StatementSync;
  readonly #update: StatementSync;
  readonly #remove: StatementSync;

  constructor(db: DatabaseSync) {
    this.#find = db.prepare(`SELECT tx_id, term, own_tx_id, own_term FROM main.${mergeProgressTable} WHERE source = ?`);
    const columns = '(tx_id, term, own_tx_id, own_term, source)';
    this.#insert = db.prepare(`INSERT INTO main.${mergeProgressTable} ${columns} VALUES (?, ?, ?, ?, ?)`);
    this.#update = db.prepare(
      `UPDATE main.${mergeProgressTable} SET tx_id = ?, term = ?, own_tx_id = ?, own_term = ? WHERE source = ?`,
    );
    this.#remove = db.prepare(`DELETE FROM main.${mergeProgressTable} WHERE source = ?`);
  }

  find(source: Uint8Array): MergePosition | undefined {
    const row = this.#find.get(source);
    return (
      row && {
        merged: { txId: Number(row.tx_id), term: Number(row.term) },
        own: { txId: Number(row.own_tx_id), term: Number(row.own_term) },
      }
    );
  }

  /** On the hub and its copies: the last merged transaction of a member. */
  lastMergedOf(databaseId: Uint8Array): MergedTransaction {
    const found = this.find(databaseId);
    return found === undefined ? noTransaction : { ...found.merged, fingerprint: found.own.term };
  }

  /** Call this inside the transaction that the position belongs to. */
  set(source: Uint8Array, { merged, own }: MergePosition): void {
    const values = [merged.txId, merged.term, own.txId, own.term, source] as const;
    if (merged.txId === 0) {
      this.#remove.run(source);
    } else if (Number(this.#update.run(...values).changes) === 0) {
      this.#insert.run(...values);
    }
  }

  /** Changes a position, and returns the operation for the log. */
  updatePosition(
    source: Uint8Array,
    before: MergePosition | undefined,
    after: MergePosition,
    merged: MergedRun = nothingMerged,
  ): Uint8Array {
    this.set(source, after);
    return encodeMerge({
      source,
      before: before ?? initialMergePosition,
      after,
      time: merged,
      alteredFrom: merged.alteredFrom,
    });
  }
}

/**
 * Removes positions of a database, and returns the operations for the log.
 * @param name only those of one of several sources
 */
export function removePositions(db: DatabaseSync, name?: string): Uint8Array[] {
  const positions = new MergePositions(db);
  const start = name === undefined ? new Uint8Array() : halfIdHashOf(name);
  const sql = `SELECT source FROM main.${mergeProgressTable} WHERE substr(source, 1, ?) = ?`;
  const sources = db.prepare(sql).all(start.length, start);
  return sources.map((row) => {
    const source = row['source'] as Uint8Array;
    return positions.updatePosition(source, positions.find(source), initialMergePosition);
  });
}

export function encodeMerge({ source, before, after, time, alteredFrom }: MergeOperation): Uint8Array {
  writer.truncate(0);
  writer.raw(source);
  for (const { txId, term } of [after.merged, after.own, before.merged, before.own]) {
    writer.varint(txId);
    writer.varint(term);
  }
  writer.varint(time.timeMs);
  writer.varint(time.timeCounter);
  writer.varint(alteredFrom);
  return Uint8Array.from(writer.bytes.subarray(0, writer.length));
}

export function decodeMerge(reader: ByteReader): MergeOperation {
  const source = Uint8Array.from(reader.view(databaseIdBytes));
  const position = (): Position => ({ txId: reader.varint(), term: reader.varint() });
  const after = { merged: position(), own: position() };
  const before = { merged: position(), own: position() };
  const time = { timeMs: reader.varint(), timeCounter: reader.varint() };
  return { source, before, after, time, alteredFrom: reader.varint() };
}

export function isSamePosition(one: MergePosition, other: MergePosition): boolean {
  return (
    one.merged.txId === other.merged.txId &&
    one.merged.term === other.merged.term &&
    one.own.txId === other.own.txId &&
    one.own.term === other.own.term
  );
}

/**
 * The last transaction of a log that the hub has merged. After a failover of the member, the hub may have merged others, which its
 * log has lost. If the hub has merged none, that is the transaction before the log.
 */
export function lastMergedTxId(
  merged: Position | undefined,
  { firstTxId, lastTxId }: { readonly firstTxId: number; readonly lastTxId: number },
  termStarts: readonly TermStart[],
): number {
  if (merged === undefined || merged.txId === 0) {
    return firstTxId - 1;
  }
  return Math.min(lastSharedTxId(merged, { appliedTxId: lastTxId, termStarts }), lastTxId);
}

/**
 * The last transaction that this history shares with the one that `position` belongs to. They diverge if a failover has replaced
 * transactions.
 */
export function lastSharedTxId(position: Position, history: VisibleHistory): number {
  // `replaced` means that the transaction at `position` was lost in a failover.
  const next =
    locate(position, history) === 'replaced' ? history.termStarts.find(({ term }) => term > position.term) : undefined;
  return next === undefined ? position.txId : Math.min(position.txId, next.txId - 1);
}
