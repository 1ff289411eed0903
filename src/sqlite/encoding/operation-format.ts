/**
 * The constants of the format of log records, which `docs/internals/operations-format.md` describes byte by byte. A record is a list of
 * *operations*, each as [kind: u8][length: varint][payload]. The payload of a rows operation is a list of *items*: row changes, and the
 * tables that they belong to.
 */
import { assertInvariant } from '../../errors/interface.ts';

/** The first byte of an operation. */
export const operationKinds = {
  rows: 1,
  schema: 2,
  sequences: 3,
  pragma: 4,
  /** Changes nothing; alone in the first record of a term. */
  termStart: 5,
  /** Changes nothing; 16 bytes that mark a position in the log. */
  marker: 7,
  /** The idempotency key of the transaction. */
  key: 8,
  /** All rows of sqlite_sequence. No longer written, because replicas of earlier versions cannot read it. */
  allSequences: 9,
  /** How far the database has merged the log of another primary, in multi-primary replication. */
  merge: 10,
  /** The first operation of each record of a transaction that has several; see `chunks.ts`. */
  chunk: 11,
  // 12 is taken; see `later-features.ts`.
} as const;

/** First byte of every item of a rows payload: one of these, or a change with its flags. */
export const rowItems = {
  insert: 1,
  update: 2,
  delete: 3,
  /** Defines a table, which gets the next index in this payload, and makes it the current one. */
  table: 0x54,
  /** Makes an already defined table the current one. */
  switchTable: 0x53,
} as const;

export const rowItemKindMask = 0x0f;

/** Flags of a change, added to its first byte. */
export const changeFlags = {
  /** The statement could replace rows: rows that conflict with the new one are deleted. */
  replace: 0x10,
  /** The old values may be outdated, so the key alone identifies the row. Only records of earlier versions have this flag. */
  staleOldValues: 0x20,
  /** An update that gives the row a new key; it then carries all columns. */
  keyChanged: 0x40,
} as const;

export const tableFlags = {
  /** Rows are identified by the values of the primary key; otherwise by the rowid. */
  keyedByPrimaryKey: 1,
  /** The table belongs to a virtual table. */
  shadow: 2,
} as const;

export const sequenceFlags = {
  /** The entries are the whole content of sqlite_sequence. */
  complete: 1,
} as const;

export const pragmaCodes = { userVersion: 1, applicationId: 2 } as const;

export const valueTags = { null: 0, int8: 1, int32: 2, int64: 3, real: 4, text: 5, blob: 6 } as const;

/** The operations of the first record of a term: they change nothing. */
export function termStartOperations(): Uint8Array {
  return Uint8Array.of(operationKinds.termStart, 0);
}

/** Length of a marker id, in bytes. */
export const markerIdBytes = 16;

/** The id of the marker which says that a repair has overwritten rows. The log does not have these changes. */
export const repairMarker: Uint8Array = Buffer.from('REPAIRED'.padEnd(markerIdBytes, '\0'));

const headerBytes = 2;

/** The operations of a record with only a marker: it changes no data, and marks a position in the log. */
export function markerOperations(id: Uint8Array): Uint8Array {
  assertInvariant(id.length === markerIdBytes, 'the id of a marker has 16 bytes');
  return Uint8Array.of(operationKinds.marker, markerIdBytes, ...id);
}

/** The marker id in these operations; undefined if they are not a marker. */
export function markerOf(operations: Uint8Array): Uint8Array | undefined {
  const isMarker =
    operations.length === headerBytes + markerIdBytes &&
    operations[0] === operationKinds.marker &&
    operations[1] === markerIdBytes;
  return isMarker ? operations.subarray(headerBytes) : undefined;
}
