/** Where `ChangeReader` keeps the rows whose updates lack columns: in memory up to a limit, and in a temporary file beyond it. */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { decodeValues, encodeValues } from '../encoding/row-image.ts';
import { openDatabaseFile } from '../files/database-file.ts';

/** The content of a row that some record of a range updates without all columns. */
export interface RowState {
  /** `StreamedTable.id`. */
  readonly table: number;
  readonly key: readonly StoredValue[];
  /** By `StreamedTable.places`; undefined if not known. */
  readonly values: (StoredValue | undefined)[];
  /** Whether `values` has all that can be known. */
  isComplete: boolean;
  /** Number of the updates in the range that need this state and have no event yet. */
  pendingUpdates: number;
}

/** Memory of a state besides its values, of each value, and of each typed array, in bytes. */
const stateOverheadBytes = 400;
const valueOverheadBytes = 32;
const arrayOverheadBytes = 200;

/** Maximum number of incomplete states that are loaded at once. */
const maxLoadedStates = 200;

/**
 * The states of many rows by their ids. What does not fit into memory is kept in a temporary file, which SQLite creates and removes.
 */
export class RowStates implements Disposable {
  readonly #limitBytes: number;
  readonly #inMemory = new Map<string, RowState>();
  #inMemoryBytes = 0;
  /** The state that the caller may be modifying. `#inMemoryBytes` does not include it. */
  #borrowed: RowState | undefined;
  #file: StateFile | undefined;

  /** @param limitBytes of memory */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** The state of a row. Modify it before the next call, which may spill it to the file. */
  get(id: string): RowState | undefined {
    this.#enforceLimit();
    // The size check avoids hashing each id in a range without updates.
    const inMemory = this.#inMemory.size === 0 ? undefined : this.#inMemory.get(id);
    if (inMemory !== undefined) {
      this.#inMemoryBytes -= estimateBytes(inMemory);
      this.#borrowed = inMemory;
      return inMemory;
    }
    const stored = this.#file?.read(id);
    return stored && this.add(id, stored);
  }

  add(id: string, state: RowState): RowState {
    this.#enforceLimit();
    this.#inMemory.set(id, state);
    this.#borrowed = state;
    return state;
  }

  /** Call this after `get` if the state will not be read again, so that it takes no memory and is not written to the file. */
  release(id: string): void {
    this.#borrowed = undefined;
    this.#inMemory.delete(id);
  }

  /** Passes some incomplete states to a function that adds their missing values. Returns whether all states are complete now. */
  completeSome(addValues: (state: RowState) => void): boolean {
    const complete = (state: RowState | undefined) => {
      if (state?.isComplete === false) {
        addValues(state);
        state.isComplete = true;
      }
    };
    if (this.#file === undefined) {
      for (const id of this.#inMemory.keys()) {
        complete(this.get(id));
        if (this.#file !== undefined) {
          return false;
        }
      }
      return true;
    }
    this.#spill();
    const states = this.#file.nextIncomplete(this.#limitBytes);
    const isDone = states.size === 0;
    for (const [id, state] of states) {
      states.delete(id);
      complete(this.add(id, state));
    }
    return isDone;
  }

  #enforceLimit(): void {
    this.#inMemoryBytes += this.#borrowed === undefined ? 0 : estimateBytes(this.#borrowed);
    this.#borrowed = undefined;
    if (this.#inMemoryBytes > this.#limitBytes) {
      this.#spill();
    }
  }

  #spill(): void {
    this.#file ??= new StateFile();
    this.#file.write(this.#inMemory);
    this.#clearMemory();
  }

  #clearMemory(): void {
    this.#inMemory.clear();
    this.#inMemoryBytes = 0;
    this.#borrowed = undefined;
  }

  clear(): void {
    this.#clearMemory();
    this.#file?.[Symbol.dispose]();
    this.#file = undefined;
  }

  [Symbol.dispose](): void {
    this.clear();
  }
}

/** A state in the file: table, number of key values, which values are known, all of them encoded, `isComplete`, `pendingUpdates`. */
type StoredState = readonly [number, number, string, Uint8Array, number, number];

const stateColumns = 'owner, keys, known, content, is_complete, updates';

/** States in a temporary file. They are stored in the order of their first update, in which they are also read. */
class StateFile implements Disposable {
  readonly #db: DatabaseSync;
  readonly #select: StatementSync;
  readonly #selectIncomplete: StatementSync;
  readonly #insert: StatementSync;
  /** The rowid of the last state that `nextIncomplete` has returned. */
  #lastIncomplete = 0;

  constructor() {
    this.#db = openDatabaseFile('', { returnArrays: true });
    this.#db.exec(`PRAGMA journal_mode = OFF; CREATE TABLE row (id BLOB UNIQUE, ${stateColumns}); BEGIN`);
    this.#select = this.#db.prepare(`SELECT ${stateColumns} FROM row WHERE id = ?`);
    this.#selectIncomplete = this.#db.prepare(
      `SELECT rowid, hex(id), ${stateColumns} FROM row WHERE rowid > ? AND NOT is_complete LIMIT ${maxLoadedStates}`,
    );
    this.#insert = this.#db.prepare(`INSERT INTO row VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE
      SET (known, content, is_complete, updates) = (excluded.known, excluded.content, excluded.is_complete, excluded.updates)`);
  }

  read(id: string): RowState | undefined {
    const row = this.#select.get(Buffer.from(id, 'latin1')) as StoredState | undefined;
    return row && decodeState(row);
  }

  /** Returns each incomplete state once, by its id. A call ends after the state that exceeds the limit. */
  nextIncomplete(limitBytes: number): Map<string, RowState> {
    const states = new Map<string, RowState>();
    const rows: Iterable<unknown> = this.#selectIncomplete.iterate(this.#lastIncomplete);
    let bytes = 0;
    for (const [rowid, id, ...stored] of rows as Iterable<[number, string, ...StoredState]>) {
      const state = decodeState(stored);
      states.set(Buffer.from(id, 'hex').toString('latin1'), state);
      this.#lastIncomplete = rowid;
      bytes += estimateBytes(state);
      if (bytes > limitBytes) {
        break;
      }
    }
    return states;
  }

  write(states: ReadonlyMap<string, RowState>): void {
    for (const [id, { table, key, values, isComplete, pendingUpdates }] of states) {
      // `map` would skip columns that were added later and are not known.
      const known = Array.from(values, (value) => (value === undefined ? '0' : '1')).join('');
      const content = encodeValues([...key, ...values.filter((value) => value !== undefined)]);
      this.#insert.run(
        Buffer.from(id, 'latin1'),
        table,
        key.length,
        known,
        content,
        Number(isComplete),
        pendingUpdates,
      );
    }
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}

function decodeState([table, keyCount, known, content, isComplete, pendingUpdates]: StoredState): RowState {
  const presenceFlags = [...known];
  const stored = decodeValues(content, keyCount + presenceFlags.filter((mark) => mark === '1').length);
  let next = keyCount;
  return {
    table,
    key: stored.slice(0, keyCount),
    values: presenceFlags.map((mark) => (mark === '1' ? stored[next++] : undefined)),
    isComplete: isComplete === 1,
    pendingUpdates,
  };
}

function estimateBytes({ values }: RowState): number {
  let bytes = stateOverheadBytes + values.length * valueOverheadBytes;
  for (const value of values) {
    if (typeof value === 'string') {
      bytes += value.length;
    } else if (typeof value === 'object' && value !== null) {
      bytes += arrayOverheadBytes + (value instanceof Uint8Array ? value.length : value.bytes.length);
    }
  }
  return bytes;
}
