/**
 * The commits of a coordinator as numbered objects in a bucket.
 *
 *   quorate.cluster/log/SEQ     the changes of one or more commits
 *   quorate.cluster/state/SEQ   all entries after that object (a checkpoint)
 *
 * An object is created only if its number is free, so of two writers that have seen the same end of the log, exactly one succeeds. That
 * needs no ETags, whose forms differ between stores, and writes no key twice, which some stores allow only once a second.
 *
 * Deleting old objects would free their numbers for a writer that was suspended. So they are deleted in ascending order, and only a minute
 * after a checkpoint has replaced them. A node that has not seen the end of the log for a few seconds checks, after its next request, that
 * the last object it knew still exists. If it does, no later one was deleted before that request.
 */
import * as v from 'valibot';
import {
  type ObjectStore,
  padded,
  probeStore,
  RequestTimeouts,
  type Sealer,
  type SealOptions,
  seal,
  unseal,
} from '../../backup/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { createBackoff, mapConcurrently, type Runtime } from '../../runtime/interface.ts';
import type { CoordinatorChange, CoordinatorEntry } from '../coordinator.ts';

/** The folder of the coordinator among those of the databases, whose names have no dot. */
export const coordinatorFolder = 'quorate.cluster';

/** Milliseconds after which a request is sent again, and between the attempts after a failure. */
const requestTimeoutMs = 1_500;
const retryMs = { initial: 20, max: 1_000 } as const;

/** Number of objects that a node reads at the same time when it is behind. */
const maxConcurrentReads = 32;

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

const objectSchema = v.object({
  kind: v.literal('commits'),
  /** Random for each start of a node. It makes the content unique, so that a writer recognizes its object after a lost answer. */
  writer: v.string(),
  commits: v.array(v.array(v.object({ key: v.string(), value: v.optional(v.string()) }))),
});

const checkpointSchema = v.object({
  kind: v.literal('state'),
  /** The writer of the object with the same number. */
  writer: v.string(),
  revision: count,
  entries: v.array(v.object({ key: v.string(), value: v.string(), createdRevision: count, changedRevision: count })),
});

/** One object of the log. */
export interface LogObject {
  readonly writer: string;
  readonly commits: readonly (readonly CoordinatorChange[])[];
}

/** The entries of the coordinator after the object with the number `seq`. */
export interface Checkpoint {
  readonly seq: number;
  readonly writer: string;
  readonly revision: number;
  readonly entries: readonly CoordinatorEntry[];
}

export interface CommitLogOptions {
  readonly store: ObjectStore;
  readonly seal: SealOptions;
  /** Default: on other threads. A simulation replaces it. */
  readonly sealer?: Sealer | undefined;
  readonly runtime: Runtime;
  /** Ends all requests. */
  readonly signal: AbortSignal;
}

/** Reads and writes the objects. Requests are repeated until they succeed or fail for good; then they throw the errors of the store. */
export class CommitLog {
  readonly #options: CommitLogOptions;
  readonly #sealer: Sealer;
  readonly #timeouts: RequestTimeouts;
  /** Why the last request has failed; undefined after a success. */
  lastFailure: QuorateError | undefined;

  constructor(options: CommitLogOptions) {
    this.#options = options;
    this.#sealer = options.sealer ?? { seal, unseal };
    this.#timeouts = new RequestTimeouts({ ...options, limitMs: requestTimeoutMs });
  }

  /** @throws QuorateError BACKUP_REFUSED for a store that ignores conditions */
  probe(): Promise<void> {
    const { store, runtime } = this.#options;
    const prefix = `${coordinatorFolder}/probe/`;
    return probeStore({ store, prefix, random: runtime.random, send: (request) => this.#send(request) });
  }

  /** The newest checkpoint, and the number of the last object; 0 if there is none. */
  async readStart(): Promise<{ readonly checkpoint: Checkpoint | undefined; readonly lastSeq: number }> {
    for (;;) {
      const { objects, checkpoints } = await this.#list();
      const seq = checkpoints.at(-1);
      const found = seq === undefined ? undefined : await this.#read(checkpointKey(seq), checkpointSchema);
      // A checkpoint that has vanished was replaced by a later one.
      if (seq === undefined || found !== undefined) {
        return { checkpoint: found && { ...found, seq: seq ?? 0 }, lastSeq: objects.at(-1) ?? 0 };
      }
    }
  }

  /** The objects from a number on, at most `limit`, up to the first one that is missing. */
  async read(firstSeq: number, limit: number): Promise<LogObject[]> {
    const seqs = Array.from({ length: limit }, (_, index) => firstSeq + index);
    const found = await mapConcurrently(seqs, maxConcurrentReads, (seq) => this.#read(objectKey(seq), objectSchema));
    const end = found.indexOf(undefined);
    return found
      .slice(0, end < 0 ? undefined : end)
      .filter((object) => object !== undefined)
      .map(({ writer, commits }) => ({
        writer,
        commits: commits.map((changes) => changes.map(({ key, value }) => ({ key, value }))),
      }));
  }

  /** Returns false if another writer has taken the number. */
  append(seq: number, object: LogObject): Promise<boolean> {
    return this.#create(objectKey(seq), { kind: 'commits', ...object });
  }

  async writeCheckpoint({ seq, ...state }: Checkpoint): Promise<void> {
    await this.#create(checkpointKey(seq), { kind: 'state', ...state });
  }

  /** Deletes what a checkpoint has replaced. The object with its own number stays, so that the end of the log always exists. */
  async deleteBefore(checkpointSeq: number): Promise<void> {
    const { objects, checkpoints } = await this.#list();
    const isReplaced = (seq: number) => seq < checkpointSeq;
    const keys = [...objects.filter(isReplaced).map(objectKey), ...checkpoints.filter(isReplaced).map(checkpointKey)];
    for (const key of keys) {
      await this.#send((signal) => this.#options.store.delete(key, signal));
    }
  }

  async #list(): Promise<{ readonly objects: number[]; readonly checkpoints: number[] }> {
    const { store } = this.#options;
    const listed = await this.#send((signal) => Array.fromAsync(store.list(`${coordinatorFolder}/`, { signal })));
    const seqsIn = (folder: string) =>
      listed.flatMap(({ key }) => (key.startsWith(folder) ? [Number(key.slice(folder.length))] : []));
    return { objects: seqsIn(objectsPrefix), checkpoints: seqsIn(checkpointsPrefix) };
  }

  async #create(key: string, header: object): Promise<boolean> {
    const { store, seal: options } = this.#options;
    const content = await this.#sealer.seal(key, header, new Uint8Array(), options);
    // Each attempt sends the same bytes, so the store reports an earlier attempt whose answer was lost as a success.
    return await this.#send((signal) => store.create(key, content, signal));
  }

  async #read<Schema extends v.GenericSchema>(key: string, schema: Schema): Promise<v.InferOutput<Schema> | undefined> {
    const { store, seal: options } = this.#options;
    const content = await this.#send((signal) => store.read(key, signal));
    const parsed = content && v.safeParse(schema, (await this.#sealer.unseal(key, content, options)).header);
    if (parsed?.success === false) {
      throw new QuorateError('BACKUP_CORRUPT', `${key} has an invalid content`, { details: { object: key } });
    }
    return parsed?.output;
  }

  async #send<Result>(request: (signal: AbortSignal) => Promise<Result>): Promise<Result> {
    const { runtime, signal } = this.#options;
    const backoff = createBackoff(runtime.random, retryMs.initial, retryMs.max);
    for (;;) {
      try {
        const result = await this.#timeouts.run(request);
        this.lastFailure = undefined;
        return result;
      } catch (thrown) {
        this.lastFailure = asQuorateError(thrown);
        if (this.lastFailure.code !== 'BACKUP_UNAVAILABLE') {
          throw this.lastFailure;
        }
      }
      await runtime.timers.sleep(backoff.nextDelayMs(), signal);
    }
  }
}

const objectsPrefix = `${coordinatorFolder}/log/`;
const checkpointsPrefix = `${coordinatorFolder}/state/`;

function objectKey(seq: number): string {
  return objectsPrefix + padded(seq);
}

function checkpointKey(seq: number): string {
  return checkpointsPrefix + padded(seq);
}
