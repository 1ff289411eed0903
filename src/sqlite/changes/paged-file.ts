/**
 * A map from ids to bytes in a temporary file, which SQLite creates and removes. Ids that differ only in a last digit share a *page*, which is
 * one row of the file. A large statement changes rows with consecutive numbers, so it needs one query for ten of them.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { ByteReader } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { openDatabaseFile } from '../files/database-file.ts';

/** A larger value has a row of its own, so that reading its neighbours stays cheap. Its page has `noBytes` in its place. */
const maxInlineBytes = 4096;

const noBytes = new Uint8Array();

/** How an id can end after the name of its page. */
const suffixes = [...'0123456789', ''];

interface Page {
  readonly name: string;
  /** By the position in `suffixes`. */
  readonly values: (Uint8Array | undefined)[];
  isChanged: boolean;
}

/** See the top of this file. Values must not be empty. */
export class PagedFile implements Disposable {
  readonly #db: DatabaseSync;
  readonly #statements: Readonly<Record<'read' | 'readNext' | 'write' | 'readLarge' | 'writeLarge', StatementSync>>;
  readonly #writer = new ByteWriter(Number.POSITIVE_INFINITY);
  /** The only page in memory. */
  #page: Page | undefined;
  /** The rowid of the last page that `nextIds` has returned. */
  #scannedRowid = 0;

  constructor() {
    const db = openDatabaseFile('', { returnArrays: true });
    this.#db = db;
    db.exec(`PRAGMA page_size = 16384; PRAGMA journal_mode = OFF;
      CREATE TABLE page (name TEXT UNIQUE, content); CREATE TABLE large (id TEXT UNIQUE, content); BEGIN`);
    this.#statements = {
      read: db.prepare('SELECT content FROM page WHERE name = ?'),
      // node:sqlite would end a text at a NUL.
      readNext: db.prepare('SELECT rowid, hex(name), content FROM page WHERE rowid > ? ORDER BY rowid LIMIT 1'),
      write: db.prepare('INSERT INTO page VALUES (?, ?) ON CONFLICT DO UPDATE SET content = excluded.content'),
      readLarge: db.prepare('SELECT content FROM large WHERE id = ?'),
      writeLarge: db.prepare('REPLACE INTO large VALUES (?, ?)'),
    };
  }

  get(id: string): Uint8Array | undefined {
    const value = this.#pageOf(id).values[slotOf(id)];
    return value?.length === 0 ? (this.#statements.readLarge.get(id)?.[0] as Uint8Array) : value;
  }

  set(id: string, value: Uint8Array): void {
    const isLarge = value.length > maxInlineBytes;
    if (isLarge) {
      this.#statements.writeLarge.run(id, value);
    }
    const page = this.#pageOf(id);
    page.values[slotOf(id)] = isLarge ? noBytes : value;
    page.isChanged = true;
  }

  /** The ids of one page after the other, in the order in which the pages were first written; none after the last. */
  nextIds(): string[] {
    this.#save();
    const row = this.#statements.readNext.get(this.#scannedRowid) as [number, string, Uint8Array] | undefined;
    if (row === undefined) {
      return [];
    }
    const [rowid, hexName, content] = row;
    const page = decodePage(Buffer.from(hexName, 'hex').toString(), content);
    this.#scannedRowid = rowid;
    this.#page = page;
    return suffixes.filter((_, slot) => page.values[slot] !== undefined).map((suffix) => page.name + suffix);
  }

  #pageOf(id: string): Page {
    const name = suffixes[slotOf(id)] === '' ? id : id.slice(0, -1);
    if (this.#page?.name !== name) {
      this.#save();
      this.#page = decodePage(name, this.#statements.read.get(name)?.[0] as Uint8Array | undefined);
    }
    return this.#page;
  }

  #save(): void {
    if (this.#page?.isChanged !== true) {
      return;
    }
    const writer = this.#writer;
    writer.truncate(0);
    for (const [slot, value] of this.#page.values.entries()) {
      if (value !== undefined) {
        writer.byte(slot);
        writer.sizedBytes(value);
      }
    }
    this.#statements.write.run(this.#page.name, writer.bytes.subarray(0, writer.length));
    this.#page.isChanged = false;
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}

function slotOf(id: string): number {
  const digit = id.charCodeAt(id.length - 1) - '0'.charCodeAt(0);
  return digit >= 0 && digit <= 9 ? digit : suffixes.length - 1;
}

function decodePage(name: string, content: Uint8Array = noBytes): Page {
  const values = new Array<Uint8Array | undefined>(suffixes.length);
  for (const reader = new ByteReader(content); !reader.isAtEnd;) {
    const slot = reader.byte();
    values[slot] = reader.sizedView();
  }
  return { name, values, isChanged: false };
}
