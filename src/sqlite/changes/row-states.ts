/** Where `ChangeReader` keeps the rows whose updates lack columns: in memory up to a limit, and in a temporary file beyond it. */
import { ByteReader, type StoredValue } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { PagedFile } from './paged-file.ts';
import { copyOutOfRecord } from './streamed-tables.ts';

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

/** Once there is a file, states move there sooner, because objects that live briefly cost the garbage collector little. */
const memoryShareWithFile = 1 / 64;

/** The states of many rows by their ids. What does not fit into memory is kept in a temporary file. */
export class RowStates implements Disposable {
  readonly #limitBytes: number;
  readonly #inMemory = new Map<string, RowState>();
  #inMemoryBytes = 0;
  /** The state that the caller may be modifying. `#inMemoryBytes` does not include it. */
  #borrowed: RowState | undefined;
  #file: PagedFile | undefined;

  /** @param limitBytes of memory */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  get isEmpty(): boolean {
    return this.#inMemory.size === 0 && this.#file === undefined;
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
    const stored = this.#file?.get(id);
    return stored && this.add(id, decodeState(stored));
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
    if (this.#inMemory.size > 0) {
      this.#spill();
    }
    const ids = this.#file.nextIds();
    for (const id of ids) {
      const state = decodeState(this.#file.get(id) as Uint8Array);
      if (!state.isComplete) {
        complete(state);
        this.#file.set(id, encodeState(state));
      }
    }
    return ids.length === 0;
  }

  #enforceLimit(): void {
    this.#inMemoryBytes += this.#borrowed === undefined ? 0 : estimateBytes(this.#borrowed);
    this.#borrowed = undefined;
    if (this.#inMemoryBytes > this.#limitBytes * (this.#file === undefined ? 1 : memoryShareWithFile)) {
      this.#spill();
    }
  }

  #spill(): void {
    this.#file ??= new PagedFile();
    for (const [id, state] of this.#inMemory) {
      this.#file.set(id, encodeState(state));
    }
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

/** Shared by all states, because a new buffer costs more than most of them. */
const writer = new ByteWriter(Number.POSITIVE_INFINITY);

function encodeState({ table, key, values, isComplete, pendingUpdates }: RowState): Uint8Array {
  writer.truncate(0);
  writer.varint(table);
  writer.byte(Number(isComplete));
  writer.varint(pendingUpdates);
  writeValues(key);
  writeValues(values);
  return writer.finish();
}

function writeValues(values: readonly (StoredValue | undefined)[]): void {
  writer.varint(values.length);
  for (const value of values) {
    writer.byte(Number(value !== undefined));
    if (value !== undefined) {
      writer.stored(value);
    }
  }
}

function decodeState(bytes: Uint8Array): RowState {
  const reader = new ByteReader(bytes);
  const table = reader.varint();
  const isComplete = reader.byte() === 1;
  const pendingUpdates = reader.varint();
  const key = readValues(reader) as StoredValue[];
  return { table, key, values: readValues(reader), isComplete, pendingUpdates };
}

function readValues(reader: ByteReader): (StoredValue | undefined)[] {
  const values = new Array<StoredValue | undefined>(reader.varint());
  for (let i = 0; i < values.length; i++) {
    values[i] = reader.byte() === 1 ? copyOutOfRecord(reader.value()) : undefined;
  }
  return values;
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
