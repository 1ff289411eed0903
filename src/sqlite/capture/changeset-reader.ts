import { QuorateError } from '../../errors/interface.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';

/** One change of a changeset. Unchanged columns of an update are undefined in both images. */
export interface ChangesetChange {
  readonly table: string;
  readonly operation: 'insert' | 'update' | 'delete';
  /** For each column, its position in the primary key, from 1, or 0. */
  readonly keyPositions: Uint8Array;
  readonly before: readonly (StoredValue | undefined)[];
  readonly after: readonly (StoredValue | undefined)[];
}

const tableMark = 0x54;
const operationsByCode: Readonly<Record<number, ChangesetChange['operation']>> = {
  18: 'insert',
  23: 'update',
  9: 'delete',
};

/**
 * Reads the changesets of SQLite's session extension, which node:sqlite returns only as bytes. A primary needs them for changes that
 * triggers cannot see.
 * Format: https://www.sqlite.org/session/c_changeset_format.html and the comments of sqlite3session.c.
 */
export class ChangesetReader {
  readonly #bytes: Buffer;
  #offset = 0;

  constructor(changeset: Uint8Array) {
    this.#bytes = Buffer.from(changeset.buffer, changeset.byteOffset, changeset.length);
  }

  *changes(): Generator<ChangesetChange> {
    let table = '';
    let keyPositions: Uint8Array = new Uint8Array();
    while (this.#offset < this.#bytes.length) {
      const mark = this.#readByte();
      if (mark === tableMark) {
        keyPositions = this.#readBytes(this.#readVarint());
        table = this.#readNulTerminatedName();
        continue;
      }
      const operation = operationsByCode[mark];
      if (operation === undefined) {
        throw new QuorateError('INTERNAL', `unknown operation ${mark} in a changeset`);
      }
      // The next byte tells whether the change was indirect, which does not matter here.
      this.#readByte();
      const before = operation === 'insert' ? [] : this.#readRecord(keyPositions.length);
      const after = operation === 'delete' ? [] : this.#readRecord(keyPositions.length);
      yield { table, operation, keyPositions, before, after };
    }
  }

  #readRecord(columns: number): (StoredValue | undefined)[] {
    return Array.from({ length: columns }, () => this.#readValue());
  }

  #readValue(): StoredValue | undefined {
    switch (this.#readByte()) {
      case 0:
        return undefined;
      case 1:
        return this.#readBytes(8).readBigInt64BE();
      case 2:
        return this.#readBytes(8).readDoubleBE();
      case 3:
        return new RawText(this.#readBytes(this.#readVarint()));
      case 4:
        return this.#readBytes(this.#readVarint());
      default:
        return null;
    }
  }

  /** SQLite's own varint: big-endian groups of seven bits. Lengths need at most five bytes. */
  #readVarint(): number {
    let value = 0;
    for (;;) {
      const byte = this.#readByte();
      value = value * 128 + (byte & 127);
      if (byte < 128) {
        return value;
      }
    }
  }

  #readNulTerminatedName(): string {
    const end = this.#bytes.indexOf(0, this.#offset);
    const name = this.#bytes.toString('utf8', this.#offset, end);
    this.#offset = end + 1;
    return name;
  }

  #readByte(): number {
    return this.#bytes[this.#offset++] as number;
  }

  #readBytes(length: number): Buffer {
    const start = this.#offset;
    this.#offset += length;
    return this.#bytes.subarray(start, this.#offset);
  }
}
