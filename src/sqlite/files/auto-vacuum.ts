/**
 * `PRAGMA auto_vacuum` and `PRAGMA incremental_vacuum` for a replicated database (https://www.sqlite.org/pragma.html#pragma_auto_vacuum).
 * Each copy has its own pages, so the log has markers with the outcome on the primary, and each replica does what leads to the same.
 * Replicas of earlier versions ignore these markers.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { AutoVacuumMode } from '../driver/types.ts';
import { markerIdBytes } from '../encoding/operation-format.ts';
import { isDatabaseEmptySql } from '../tables/internal-schema.ts';

export const autoVacuumModes = { none: 0, full: 1, incremental: 2 } as const;

/** The mode that SQLite takes an argument for. */
export function autoVacuumModeOf(argument: string): AutoVacuumMode {
  const index = Object.keys(autoVacuumModes).indexOf(argument.toLowerCase());
  const number = index >= 0 ? index : Number.parseInt(argument, 10);
  return number === autoVacuumModes.full || number === autoVacuumModes.incremental ? number : autoVacuumModes.none;
}

export function readAutoVacuumMode(db: DatabaseSync): AutoVacuumMode {
  return readNumber(db, 'PRAGMA main.auto_vacuum') as AutoVacuumMode;
}

export function countFreePages(db: DatabaseSync): number {
  return readNumber(db, 'PRAGMA main.freelist_count');
}

function readNumber(db: DatabaseSync, sql: string): number {
  return Number(Object.values(db.prepare(sql).get() ?? {})[0]);
}

/**
 * How a file gets a mode. `switch`: between FULL and INCREMENTAL, only its header changes. `rebuild`: SQLite would take the database for a
 * new one, but the file already has the internal tables, so it must be compacted. `next-vacuum`: SQLite waits for a VACUUM.
 */
export type AutoVacuumChange = 'none' | 'switch' | 'rebuild' | 'next-vacuum';

export function autoVacuumChange(db: DatabaseSync, wanted: AutoVacuumMode): AutoVacuumChange {
  const current = readAutoVacuumMode(db);
  if (current === wanted) {
    return 'none';
  }
  if (current !== autoVacuumModes.none && wanted !== autoVacuumModes.none) {
    return 'switch';
  }
  return readNumber(db, isDatabaseEmptySql) === 1 ? 'rebuild' : 'next-vacuum';
}

/** The id of such a marker is its name, followed by a number of 32 bits. */
const markerNames = { mode: 'AUTO_VACUUM\0', freePages: 'FREE_PAGES\0\0' } as const;
const numberOffset = markerIdBytes - Uint32Array.BYTES_PER_ELEMENT;

type MarkerKind = keyof typeof markerNames;

/** The id of a marker with the mode of the primary, or with the free pages that an incremental vacuum has left there. */
export function vacuumMarker(kind: MarkerKind, value: number): Uint8Array {
  const id = Buffer.alloc(markerIdBytes);
  id.write(markerNames[kind], 'latin1');
  id.writeUInt32LE(value, numberOffset);
  return id;
}

/** The number in a marker of this kind; undefined for any other marker. */
export function valueOfVacuumMarker(kind: MarkerKind, id: Buffer): number | undefined {
  return id.toString('latin1', 0, numberOffset) === markerNames[kind] ? id.readUInt32LE(numberOffset) : undefined;
}

/** Gives free pages back to the file system until only so many are left. Call this inside a transaction. */
export function releaseFreePages(db: DatabaseSync, keptPages: number): void {
  const pages = countFreePages(db) - keptPages;
  if (pages > 0) {
    db.exec(`PRAGMA main.incremental_vacuum(${pages})`);
  }
}
