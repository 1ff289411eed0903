/**
 * Merge notes store what a merge has decided without changing a row, for example that a member has written a value which the hub had
 * already. Later conflicts depend on them, also after a restart or failover. So they are logged at the end of the `merge` operation, where
 * earlier versions ignore them.
 *
 * A merge applies the transaction of a member to its hub.
 */
import { ByteReader } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { tableFlags } from '../encoding/operation-format.ts';
import { decodeMerge } from '../operations/merge-positions.ts';
import { keyBytesOfRowId, mergePayload, type TableReference } from '../operations/row-changes.ts';

/** How a row of a member relates to the hub's row with the same key, until the member has applied the hub's version. */
export interface MemberView {
  /** The transaction of the hub at which the member has last seen the row. */
  readonly seenTxId: number;
  /** The transaction that has merged a row of the member with another one that has the same key; 0 if there is none. */
  readonly joinedTxId: number;
  /** Whether the hub has refused to give this key to a row of the member. */
  readonly isRefused: boolean;
}

/** A member has written values that the hub had already. */
export interface EqualWrite {
  /** The columns of which the member is the last writer. */
  readonly columns: readonly number[];
  /** Whether these columns belong to a row or group that has lost as a whole. */
  readonly hasLost: boolean;
}

export type NoteContent =
  | ({ readonly kind: 'same' } & EqualWrite)
  /** An insert of the member has become an update. */
  | { readonly kind: 'inserted' }
  | ({ readonly kind: 'view' } & MemberView);

export interface MergeNote {
  readonly table: TableReference;
  /** The row, as table name and primary key; see `rowIdentityOf`. */
  readonly row: string;
  readonly content: NoteContent;
}

/** The position of each kind is its number in the log. */
const noteKinds = ['same', 'inserted', 'view'] as const;

/** Encodes the notes that fit into a size. Each has its length, so that a reader can skip kinds and fields of later versions. */
export function encodeNotes(notes: readonly MergeNote[], maxBytes: number): Uint8Array {
  const notesWriter = new ByteWriter(Number.POSITIVE_INFINITY);
  const noteWriter = new ByteWriter(Number.POSITIVE_INFINITY);
  for (const note of notes) {
    const { length } = notesWriter;
    noteWriter.truncate(0);
    writeNote(noteWriter, note);
    notesWriter.sizedBytes(noteWriter.bytes.subarray(0, noteWriter.length));
    if (notesWriter.length > maxBytes) {
      notesWriter.truncate(length);
      break;
    }
  }
  return notesWriter.finish();
}

function writeNote(writer: ByteWriter, { table, row, content }: MergeNote): void {
  writer.byte(noteKinds.indexOf(content.kind));
  writer.name(table.name);
  writer.byte(table.keyedByPrimaryKey ? tableFlags.keyedByPrimaryKey : 0);
  writer.varint(table.keyCount);
  writer.varint(table.valueCount);
  writer.sizedBytes(keyBytesOfRowId(row));
  for (const number of numbersOf(content)) {
    writer.varint(number);
  }
}

function numbersOf(content: NoteContent): readonly number[] {
  switch (content.kind) {
    case 'same':
      return [content.columns.length, ...content.columns, ...(content.hasLost ? [1] : [])];
    case 'inserted':
      return [];
    case 'view':
      return [content.seenTxId, content.joinedTxId, Number(content.isRefused)];
  }
}

/** The notes in the operations of a record of a hub. */
export function* notesIn(operations: Uint8Array): Generator<MergeNote> {
  const payload = mergePayload(operations);
  if (payload === undefined) {
    return;
  }
  const reader = new ByteReader(payload);
  // Skips the merge positions, which precede the notes.
  decodeMerge(reader);
  while (!reader.isAtEnd) {
    const note = new ByteReader(reader.sizedView());
    const kind = noteKinds[note.byte()];
    if (kind !== undefined) {
      yield readNote(note, kind);
    }
  }
}

function readNote(reader: ByteReader, kind: NoteContent['kind']): MergeNote {
  const table = {
    name: reader.name(),
    keyedByPrimaryKey: (reader.byte() & tableFlags.keyedByPrimaryKey) !== 0,
    // A note never concerns a shadow table, in which SQLite stores the content of a virtual table.
    shadow: false,
    keyCount: reader.varint(),
    valueCount: reader.varint(),
  };
  const row = `${table.name}\0${reader.sizedView().toString('latin1')}`;
  return { table, row, content: readContent(reader, kind) };
}

function readContent(reader: ByteReader, kind: NoteContent['kind']): NoteContent {
  switch (kind) {
    case 'same': {
      const columns = Array.from({ length: reader.varint() }, () => reader.varint());
      return { kind, columns, hasLost: !reader.isAtEnd && reader.varint() !== 0 };
    }
    case 'inserted':
      return { kind };
    case 'view':
      return { kind, seenTxId: reader.varint(), joinedTxId: reader.varint(), isRefused: reader.varint() !== 0 };
  }
}
