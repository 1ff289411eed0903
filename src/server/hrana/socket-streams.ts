import { QuorateError } from '../../errors/interface.ts';
import { type ConnectionAddresses, DatabaseAccess, type Identity } from '../../node/interface.ts';
import type { HeapHold } from '../decoding/decoded-requests.ts';
import type { HranaContext } from './hrana-context.ts';
import type { ConnectionRequest, StreamRequest, WireBatch, WireRead } from './request-decoder.ts';

import { CursorEntries, runsSql, SqlStore, SqlStream } from './sql-stream.ts';
import { type StreamSlot, StreamSlots } from './stream-slots.ts';

interface OpenStream {
  readonly stream: SqlStream;
  readonly slot: StreamSlot;
  /** Resolves when all earlier requests of the stream are answered. */
  tail: Promise<unknown>;
  /** An open cursor blocks other requests of the stream. */
  cursorId: number | undefined;
  /** How many requests with SQL have arrived. */
  sqlRequestCount: number;
  /** Whether the client has asked to close it. */
  isClosing?: true;
}

/** What streams can do with their connection. */
interface SocketControl {
  readonly disconnect: () => void;
  /** Resolves when the messages that the client has sent so far have arrived. */
  readonly receiveSent: () => Promise<void>;
}

interface OpenCursor {
  readonly owner: OpenStream;
  readonly entries: CursorEntries;
  /** Stops counting rows that were not fetched yet. */
  uncount: () => void;
  /** Stops counting the memory of its batch. */
  readonly release: () => void;
}

/** Streams, cursors and stored SQL of one WebSocket connection, by the ids chosen by its client. */
export class SocketStreams {
  readonly #context: HranaContext;
  readonly #database: string;
  readonly #client: ConnectionAddresses;
  readonly #disconnect: () => void;
  readonly #receiveSent: () => Promise<void>;
  readonly #store: SqlStore;
  readonly #slots: StreamSlots;
  readonly #streams = new Map<number, OpenStream>();
  readonly #cursors = new Map<number, OpenCursor>();

  constructor(
    context: HranaContext,
    database: string,
    client: ConnectionAddresses,
    { disconnect, receiveSent }: SocketControl,
  ) {
    this.#context = context;
    this.#client = client;
    this.#disconnect = disconnect;
    this.#receiveSent = receiveSent;
    this.#database = database;
    this.#store = new SqlStore(context);
    this.#slots = new StreamSlots(context);
  }

  get size(): number {
    return this.#slots.size;
  }

  get cursorCount(): number {
    return this.#cursors.size;
  }

  get stored(): SqlStore['usage'] {
    return this.#store.usage;
  }

  /** The database that a request is about. */
  databaseOf(request: ConnectionRequest): string {
    return this.#streamOf(request)?.stream.session.access.name ?? this.#database;
  }

  /** Whether the stream of a request waits for another one to be closed. */
  mustWait(request: ConnectionRequest): boolean {
    return this.#streamOf(request)?.slot.isWaiting === true;
  }

  #streamOf(request: ConnectionRequest): OpenStream | undefined {
    const ofCursor = 'cursorId' in request ? this.#cursors.get(request.cursorId)?.owner : undefined;
    return 'streamId' in request ? this.#streams.get(request.streamId) : ofCursor;
  }

  /** Runs a request and returns the response as JSON, or the answer to a read as a binary message. @throws QuorateError */
  run(request: ConnectionRequest, identity: Identity, hold: HeapHold): string | Promise<string | Buffer> {
    switch (request.type) {
      case 'read':
        return this.#read(request);
      case 'stream':
        return this.#onStream(this.#unlocked(request.streamId), request.request);
      case 'open_stream':
        this.#open(request.streamId, request.database ?? this.#database, identity);
        return '{"type":"open_stream"}';
      case 'close_stream':
        return this.#close(request);
      // These two are about the request that is running, so they do not wait for their turn.
      case 'quorate_stop':
        this.#stream(request.streamId).stream.session.access.stopStatements();
        return '{"type":"quorate_stop"}';
      case 'quorate_progress':
        return `{"type":"quorate_progress","is_working":${this.#stream(request.streamId).stream.session.access.isAtLongWork}}`;
      case 'store_sql':
        this.#store.store(request.sqlId, request.sql, identity.user);
        return '{"type":"store_sql"}';
      case 'close_sql':
        this.#store.close(request.sqlId);
        return '{"type":"close_sql"}';
      case 'open_cursor':
        this.#openCursor(request, hold);
        return '{"type":"open_cursor"}';
      case 'fetch_cursor':
        return this.#fetch(request);
      case 'close_cursor':
        this.#closeCursor(request.cursorId);
        return '{"type":"close_cursor"}';
    }
  }

  #onStream(open: OpenStream, request: StreamRequest): Promise<string> {
    const number = runsSql(request) ? ++open.sqlRequestCount : undefined;
    return runInTurn(open, () => open.stream.run(request, open.stream.newBudget(), () => this.#isLast(open, number)));
  }

  /** A client that uses a stream for one call sends `close_stream` right behind the request, without waiting for the answer. */
  async #isLast(open: OpenStream, requestNumber: number | undefined): Promise<boolean> {
    if (!open.isClosing && open.sqlRequestCount === requestNumber) {
      await this.#receiveSent();
    }
    return open.isClosing === true && open.sqlRequestCount === requestNumber;
  }

  #read(read: WireRead): Promise<Buffer> {
    const open = this.#unlocked(read.streamId);
    // The client may delete the text before its turn comes.
    const sql = this.#store.textOf(read);
    return runInTurn(open, () => open.stream.read(read, sql));
  }

  #open(streamId: number, database: string, identity: Identity): void {
    if (this.#streams.has(streamId)) {
      throw new QuorateError('PROTOCOL_ERROR', `stream ${streamId} is already open`);
    }
    const access = new DatabaseAccess(this.#context.sql, database, identity, this.#client);
    const stream = new SqlStream(this.#context, access, this.#store);
    const slot = this.#slots.take();
    this.#streams.set(streamId, { stream, slot, tail: slot.settled, cursorId: undefined, sqlRequestCount: 0 });
  }

  #stream(streamId: number): OpenStream {
    const open = this.#streams.get(streamId);
    if (open === undefined) {
      throw this.#slots.notOpenError(streamId);
    }
    return open;
  }

  #unlocked(streamId: number): OpenStream {
    const open = this.#stream(streamId);
    if (open.cursorId !== undefined) {
      throw new QuorateError('PROTOCOL_ERROR', `stream ${streamId} has an open cursor`, {
        hint: 'Close the cursor first.',
      });
    }
    return open;
  }

  /** Closes a stream after its earlier requests are answered, or at once. */
  async #close({ streamId, atOnce }: { streamId: number; atOnce: boolean }): Promise<string> {
    const open = this.#stream(streamId);
    this.#streams.delete(streamId);
    open.isClosing = true;
    if (atOnce) {
      open.slot.abandon();
    }
    open.slot.release();
    if (open.cursorId !== undefined) {
      this.#forgetCursor(open.cursorId);
    }
    await (atOnce ? open.stream.close() : inTurn(open, () => open.stream.close()));
    return '{"type":"close_stream"}';
  }

  #openCursor(
    { streamId, cursorId, batch }: { streamId: number; cursorId: number; batch: WireBatch },
    hold: HeapHold,
  ): void {
    const owner = this.#unlocked(streamId);
    if (this.#cursors.has(cursorId)) {
      throw new QuorateError('PROTOCOL_ERROR', `cursor ${cursorId} is already open`);
    }
    owner.cursorId = cursorId;
    const entries = new CursorEntries(owner.stream, batch);
    this.#cursors.set(cursorId, { owner, entries, uncount: () => {}, release: hold.extend() });
  }

  async #fetch({ cursorId, maxCount }: { cursorId: number; maxCount: number }): Promise<string> {
    const cursor = this.#cursor(cursorId);
    const { owner, entries } = cursor;
    const texts = await runInTurn(owner, () => entries.next(maxCount));
    this.#countRows(cursorId, cursor);
    return `{"type":"fetch_cursor","entries":[${texts.join(',')}],"done":${entries.isDone}}`;
  }

  #countRows(cursorId: number, cursor: OpenCursor): void {
    cursor.uncount();
    if (this.#cursors.get(cursorId) === cursor) {
      const peer = { owner: cursor.owner.stream.session.access.identity.user, disconnect: this.#disconnect };
      cursor.uncount = this.#context.unread.trackResponse(peer, cursor.entries.heldBytes);
    }
  }

  #cursor(cursorId: number): OpenCursor {
    const cursor = this.#cursors.get(cursorId);
    if (cursor === undefined) {
      throw new QuorateError('STREAM_NOT_OPEN', `cursor ${cursorId} is not open`);
    }
    return cursor;
  }

  #closeCursor(cursorId: number): void {
    this.#cursor(cursorId).owner.cursorId = undefined;
    this.#forgetCursor(cursorId);
  }

  #forgetCursor(cursorId: number): void {
    const cursor = this.#cursors.get(cursorId);
    if (cursor !== undefined) {
      cursor.uncount();
      this.#cursors.delete(cursorId);
      // A fetch that is queued or running still uses the batch, or even begins it.
      void inTurn(cursor.owner, () => cursor.entries.close()).then(cursor.release, cursor.release);
    }
  }

  /** Rolls back everything immediately, even while requests are running. */
  async closeAll(): Promise<void> {
    const streams = [...this.#streams.values()];
    this.#streams.clear();
    this.#slots.abandonAll();
    this.#store.release();
    for (const cursorId of this.#cursors.keys()) {
      this.#forgetCursor(cursorId);
    }
    await Promise.all(streams.map(({ stream }) => stream.close()));
  }
}

/** Like `inTurn`, for a request that needs the slot of its stream. */
function runInTurn<Result>(open: OpenStream, request: () => Promise<Result>): Promise<Result> {
  return inTurn(open, () => {
    open.slot.require();
    return request();
  });
}

/** Runs an action after all earlier requests of the stream. */
function inTurn<Result>(open: OpenStream, action: () => Promise<Result>): Promise<Result> {
  const result = open.tail.then(action);
  open.tail = result.catch(() => {});
  return result;
}
