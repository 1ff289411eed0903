import { Worker } from 'node:worker_threads';
import type { Database } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { type Runtime, Schedule, siblingModule } from '../runtime/interface.ts';
import { type StreamCommand, type StreamReport, unpackMessages } from './change-messages.ts';
import { type ChangeLimits, defaultChangeLimits } from './limits.ts';
import type { ChangeMessage, ChangeRequest, ChangeStream } from './types.ts';

export interface ChangeStreamsOptions {
  readonly runtime: Pick<Runtime, 'timers'>;
  /** Version of Quorate, for `source` of each change. */
  readonly version: string;
  readonly limits?: Partial<ChangeLimits>;
}

export interface ThreadStart {
  readonly limits: ChangeLimits;
  readonly version: string;
}

const entry = siblingModule('change-thread', import.meta.url);

/** During a large transaction, the young generation would grow to 96 MB. */
const resourceLimits = { maxYoungGenerationSizeMb: 48 };

/** The change streams of a node. One thread reads and encodes for all of them; it runs while there are streams. */
export class ChangeStreams implements AsyncDisposable {
  readonly #start: ThreadStart;
  readonly #schedule: Schedule;
  readonly #streams = new Map<number, OpenStream>();
  #worker: Worker | undefined;
  #nextId = 1;

  constructor({ runtime, version, limits }: ChangeStreamsOptions) {
    this.#start = { version, limits: { ...defaultChangeLimits, ...limits } };
    this.#schedule = new Schedule(runtime.timers);
  }

  /**
   * Opens a stream of the changes of a database. Dispose of it before the database is closed.
   * @throws QuorateError INVALID_ARGUMENT, CHANGES_EXPIRED, DIVERGED …
   */
  async open(database: Database, request: ChangeRequest): Promise<ChangeStream> {
    database.requireOpen();
    const id = this.#nextId;
    this.#nextId += 1;
    const stream = new OpenStream({
      readBytes: this.#start.limits.unreadBytes / 8,
      read: (bytes) => this.#send({ read: id, bytes }),
      close: () => this.#send({ close: id }),
    });
    this.#streams.set(id, stream);
    void stream.closed.then(() => this.#closed(id));
    const { after, tables, where, rows, ignoreDrops } = request;
    const { name, directory, sharedPositions: positions, merging, databaseId = new Uint8Array() } = database;
    const member = merging.part()?.kind === 'member' ? Buffer.from(databaseId).toString('hex') : undefined;
    const wanted = { after, tables, where, rows, ignoreDrops };
    this.#send({ open: id, database: { name, directory, positions, member }, request: wanted });
    await stream.opened;
    return stream;
  }

  #send(command: StreamCommand): void {
    this.#schedule.cancel();
    this.#worker ??= this.#startWorker();
    this.#worker.postMessage(command);
  }

  #startWorker(): Worker {
    const worker = new Worker(entry, { workerData: this.#start, name: 'quorate changes', resourceLimits });
    worker.on('message', (report: StreamReport) => this.#receive(report));
    worker.on('error', (cause: Error) => {
      const message = `the thread of the change streams has failed: ${cause.message}`;
      this.#ended(worker, new QuorateError('UNAVAILABLE', message, { cause, hint: 'Continue with the last token.' }));
    });
    worker.on('exit', () => this.#ended(worker, new QuorateError('CANCELLED', 'the change streams were ended')));
    return worker;
  }

  #receive(report: StreamReport): void {
    if ('pack' in report) {
      const messages = unpackMessages(report.pack);
      for (const id of report.streams) {
        this.#streams.get(id)?.add(messages, report.pack.bytes.length);
      }
    } else if ('opened' in report) {
      this.#streams.get(report.opened)?.setOpened();
    } else if ('closed' in report) {
      this.#streams.get(report.closed)?.setClosed();
    } else {
      const error = QuorateError.deserialize(report.error);
      for (const id of report.failed) {
        this.#streams.get(id)?.fail(error);
      }
    }
  }

  #closed(id: number): void {
    this.#streams.delete(id);
    if (this.#streams.size === 0) {
      this.#schedule.after(this.#start.limits.idleThreadMs, () => void this.#stop());
    }
  }

  #ended(worker: Worker, error: QuorateError): void {
    if (worker === this.#worker) {
      this.#worker = undefined;
      for (const stream of this.#streams.values()) {
        stream.fail(error);
      }
    }
  }

  async #stop(): Promise<void> {
    const worker = this.#worker;
    // A stream that is opened meanwhile needs another one.
    this.#worker = undefined;
    await worker?.terminate();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    await Promise.all([...this.#streams.values()].map((stream) => stream[Symbol.asyncDispose]()));
    await this.#stop();
  }
}

interface StreamThread {
  /** Size of the taken messages from which the thread is told about them. */
  readonly readBytes: number;
  readonly read: (bytes: number) => void;
  readonly close: () => void;
}

interface Batch {
  readonly messages: readonly ChangeMessage[];
  readonly sizeBytes: number;
}

/** A stream on the node's side: the messages that the thread has sent and the consumer has not taken yet. */
class OpenStream implements ChangeStream {
  readonly #thread: StreamThread;
  readonly #opened = Promise.withResolvers<void>();
  readonly #closed = Promise.withResolvers<void>();
  #batches: Batch[] = [];
  #news = Promise.withResolvers<void>();
  #takenBytes = 0;
  #failure: QuorateError | undefined;
  #isClosing = false;

  constructor(thread: StreamThread) {
    this.#thread = thread;
    this.#opened.promise.catch(() => {});
  }

  /** Rejects if the request was refused. */
  get opened(): Promise<void> {
    return this.#opened.promise;
  }

  /** Resolves when the stream has failed, or was closed and no longer uses any files. */
  get closed(): Promise<void> {
    return this.#closed.promise;
  }

  async next(): Promise<readonly ChangeMessage[]> {
    while (this.#batches.length === 0 && this.#failure === undefined) {
      await this.#news.promise;
    }
    const batch = this.#batches.shift();
    if (batch === undefined) {
      throw this.#failure;
    }
    this.#takenBytes += batch.sizeBytes;
    if (this.#takenBytes >= this.#thread.readBytes && this.#failure === undefined) {
      this.#thread.read(this.#takenBytes);
      this.#takenBytes = 0;
    }
    // The same array for all streams, so that what is made of it can be shared, too.
    return batch.messages;
  }

  setOpened(): void {
    this.#opened.resolve();
  }

  add(messages: readonly ChangeMessage[], sizeBytes: number): void {
    if (!this.#isClosing) {
      this.#batches.push({ messages, sizeBytes });
      this.#notify();
    }
  }

  /** Messages that have arrived before can still be taken. */
  fail(error: QuorateError): void {
    this.#failure ??= error;
    this.#opened.reject(error);
    this.#closed.resolve();
    this.#notify();
  }

  setClosed(): void {
    this.#closed.resolve();
  }

  #notify(): void {
    this.#news.resolve();
    this.#news = Promise.withResolvers();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#isClosing && this.#failure === undefined) {
      this.#isClosing = true;
      this.#batches = [];
      this.#failure = new QuorateError('CANCELLED', 'the change stream was closed');
      this.#notify();
      this.#thread.close();
    }
    await this.#closed.promise;
  }
}
