/**
 * Encodes the changes of large statements in the optional extension (`native-encoder.c`). A call of a JavaScript function takes several
 * microseconds for each row, and node:sqlite keeps its arguments until the statement ends, so that the statement would have to run again.
 *
 * A capture trigger offers each change to the extension first. That declines it unless JavaScript has begun a *batch* for this kind of
 * change and the batch has room. A declined change reaches JavaScript as usual, which takes the batch before it to keep the order.
 */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { isFastPathOn } from '../../runtime/interface.ts';
import { hasProgressHandler, loadEntryPoint } from '../driver/progress-handler.ts';
import { nativeEncodeFunctionName } from '../statements/internal-functions.ts';

/** How much a batch may contain, in bytes. */
export interface BatchRoom {
  /** The batch is full from this size on. */
  readonly wantedBytes: number;
  /** The batch declines a change that would take it beyond this size. */
  readonly limitBytes: number;
}

/** Gets a change as an item of a rows operation, which is empty for an update that has changed nothing. */
type ItemHandler = (tableNumber: number, item: Uint8Array) => void;

type Control = Readonly<Record<'begin' | 'accept' | 'take' | 'count' | 'end', StatementSync>>;

const headerBytes = 8;

/** These statements have a connection of their own, because they run in the middle of a statement of the primary. */
let threadControl: Control | undefined;

/** The encoder that uses the one batch of this thread. A function of a program can write to another database meanwhile. */
let owner: NativeEncoder | undefined;

function prepareControl(): Control {
  const db = new DatabaseSync(':memory:', { allowExtension: true });
  loadEntryPoint(db, 'sqlite3_encoder_control_init');
  return {
    begin: db.prepare('SELECT begin_batch(?, ?, ?)'),
    accept: db.prepare('SELECT accept_changes(?, ?)'),
    take: db.prepare('SELECT take_batch() AS bytes'),
    count: db.prepare('SELECT count_rows() AS rows'),
    end: db.prepare('SELECT end_batches()'),
  };
}

/** See the top of this file. */
export class NativeEncoder {
  readonly #connectionId: number;
  readonly #control: Control;

  private constructor(connectionId: number, control: Control) {
    this.#connectionId = connectionId;
    this.#control = control;
  }

  /** Returns undefined if the connection lacks the extension, or the fast path is off. */
  static of(db: DatabaseSync): NativeEncoder | undefined {
    if (!hasProgressHandler() || !isFastPathOn('native-encoder')) {
      return undefined;
    }
    try {
      const connectionId = Number(db.prepare(`SELECT ${nativeEncodeFunctionName}() AS id`).get()?.id);
      threadControl ??= prepareControl();
      return new NativeEncoder(connectionId, threadControl);
    } catch {
      // A database in memory does not get the extension.
      return undefined;
    }
  }

  get isActive(): boolean {
    return owner === this;
  }

  /** The number of changes that `take` would pass on. */
  get pendingRows(): number {
    return this.isActive ? Number(this.#control.count.get()?.rows) : 0;
  }

  /** Begins a batch for this kind of change, and for those of the earlier batches since `end`. Call `take` first. */
  begin(tableNumber: number, changeKind: number, { wantedBytes, limitBytes }: BatchRoom): void {
    owner ??= this;
    if (this.isActive) {
      this.#control.begin.get(this.#connectionId, wantedBytes, limitBytes);
      this.#control.accept.get(tableNumber, changeKind);
    }
  }

  /** Passes on the changes of the batch, in order. The extension then declines all changes until the next `begin`. */
  take(onItem: ItemHandler): void {
    const bytes = this.isActive ? (this.#control.take.get()?.bytes as Uint8Array | null) : null;
    if (bytes === null) {
      return;
    }
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    for (let offset = 0; offset < bytes.length;) {
      const end = offset + headerBytes + view.getUint32(offset + 4, true);
      onItem(view.getUint32(offset, true), bytes.subarray(offset + headerBytes, end));
      offset = end;
    }
  }

  /** Call this after each statement. It drops the changes that were not taken. */
  end(): void {
    if (this.isActive) {
      this.#control.end.get();
      owner = undefined;
    }
  }
}
