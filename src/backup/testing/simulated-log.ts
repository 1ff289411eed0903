/** A node's log and snapshots in memory, and a store's objects as they are read back, for tests of backups. */
import { createHash } from 'node:crypto';
import { deserialize, serialize } from 'node:v8';
import type { DatabasePositions, Role, SnapshotLease, SnapshotSource } from '../../database/interface.ts';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { genesisHash, type LogPosition } from '../../log/interface.ts';
import { encodeRecord } from '../../log/testing/sample-log.ts';
import type { BackupSource, Sealer } from '../types.ts';

export const databaseId: Uint8Array = Buffer.alloc(16, 7);

/** Without other threads, so that a simulation decides what happens when. */
export const plainSealer: Sealer = {
  seal: async (_path, header, body) => serialize({ header, body: Uint8Array.from(body) }),
  unseal: async (_path, object) => deserialize(object),
};

interface SimulatedRecord extends LogPosition {
  readonly bytes: Uint8Array;
}

export class SimulatedLog implements BackupSource, SnapshotSource {
  readonly databaseId = databaseId;
  role: Role = 'primary';
  #term = 1;
  #records: SimulatedRecord[] = [];
  #committed = 0;
  #firstTxId = 1;
  #cuts = 0;
  readonly #listeners = new Set<() => void>();
  /** See `keep`. */
  readonly kept = new Map<string, number>();
  /** Committed transactions that SQLite does not have yet, as on a replica with a delay. */
  unapplied = 0;
  /** Last transaction whose record has arrived from the writer. The positions are ahead of that for a moment. */
  arrived = Number.POSITIVE_INFINITY;
  /** Content of the SQLite file after a transaction. */
  content: (position: LogPosition) => Uint8Array = ({ hash }) => hash;

  get listeners(): number {
    return this.#listeners.size;
  }

  get end(): LogPosition {
    return this.#records.at(-1) ?? { txId: 0, term: 0, hash: genesisHash(databaseId) };
  }

  /** All records, also those that the log no longer has. */
  get records(): readonly SimulatedRecord[] {
    return this.#records;
  }

  /** Adds transactions that are not committed yet. */
  append(count: number, timeMs: number, sizeBytes = 10, timeCounter = 0): void {
    for (let index = 0; index < count; index += 1) {
      const { txId, hash } = this.end;
      const operations = Buffer.alloc(sizeBytes, `${timeMs} ${this.#term}`);
      const fields = { timeMs, timeCounter, origin: 1n, schemaHash: 1n, operations };
      const record = encodeRecord({ txId: txId + 1, term: this.#term, ...fields }, hash);
      this.#records.push({ txId: txId + 1, term: this.#term, hash: record.hash, bytes: record.bytes });
    }
  }

  commit(txId = this.end.txId): void {
    this.#committed = txId;
    for (const listener of this.#listeners) {
      listener();
    }
  }

  write(count: number, timeMs: number, sizeBytes?: number): void {
    this.append(count, timeMs, sizeBytes);
    this.commit();
  }

  /** Becomes primary; the term starts with a record. */
  lead(term: number, timeMs: number): void {
    this.role = 'primary';
    this.#term = term;
    this.write(1, timeMs);
  }

  /** Takes over the history of another log up to a transaction. */
  follow(upstream: SimulatedLog, throughTxId = upstream.#committed): void {
    this.role = 'replica';
    this.#term = upstream.#term;
    const differs = this.#records.findIndex(({ hash }, index) => upstream.#records[index]?.hash !== hash);
    if (differs >= 0) {
      this.#records.length = differs;
      this.#cuts += 1;
    }
    this.#records.push(...upstream.#records.slice(this.#records.length, throughTxId));
    this.#firstTxId = Math.min(this.#firstTxId, this.#records.length + 1);
    this.commit(Math.min(throughTxId, this.#records.length));
  }

  /** Deletes old records, also those that a reader still needs. */
  dropBefore(txId: number): void {
    this.#firstTxId = Math.max(this.#firstTxId, txId);
  }

  positions(): DatabasePositions {
    const { txId } = this.end;
    return { tip: txId, durable: txId, commit: this.#committed, applied: this.#applied, term: this.#term };
  }

  get #applied(): number {
    return Math.max(0, this.#committed - this.unapplied);
  }

  exportableTxId(): number {
    return Math.min(this.arrived, this.role === 'primary' ? this.end.txId : this.#committed);
  }

  async positionOf(txId: number): Promise<LogPosition | undefined> {
    const before = txId === 0 ? { txId: 0, term: 0, hash: genesisHash(databaseId) } : undefined;
    return txId >= this.#firstTxId - 1 ? (this.#records[txId - 1] ?? before) : undefined;
  }

  async read(fromTxId: number, maxBytes: number) {
    if (fromTxId < this.#firstTxId) {
      throw new QuorateError('SNAPSHOT_REQUIRED', `transaction ${fromTxId} is no longer in the log`);
    }
    assertInvariant(fromTxId <= this.exportableTxId(), 'the range has at least one record');
    const batch: Uint8Array[] = [];
    let sizeBytes = 0;
    for (const { bytes } of this.#records.slice(fromTxId - 1, this.exportableTxId())) {
      if (batch.length > 0 && sizeBytes + bytes.length > maxBytes) {
        break;
      }
      batch.push(bytes);
      sizeBytes += bytes.length;
    }
    return { bytes: Buffer.concat(batch), firstTxId: fromTxId, lastTxId: fromTxId + batch.length - 1 };
  }

  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  truncationCount(): number {
    return this.#cuts;
  }

  firstTxId(): number {
    return this.#firstTxId;
  }

  tipBytes(): number {
    return this.#records.reduce((sum, { bytes }) => sum + bytes.length, 0);
  }

  databaseBytes(): number {
    return this.content(this.end).length;
  }

  keep(reader: string, fromTxId: number | undefined): void {
    if (fromTxId === undefined) {
      this.kept.delete(reader);
    } else {
      this.kept.set(reader, fromTxId);
    }
  }

  async acquire(): Promise<SnapshotLease> {
    const position = (await this.positionOf(this.#applied)) ?? this.end;
    const content = this.content(position);
    return {
      header: { snapshotId: 'snapshot', sizeBytes: content.length, databaseId, position },
      read: async (target, offset) => {
        const piece = content.subarray(offset, offset + target.length);
        target.set(piece);
        return piece.length;
      },
      sha256: async () => createHash('sha256').update(content).digest(),
      [Symbol.dispose]: () => {},
    };
  }
}
