/**
 * The commits of a coordinator as numbered objects in a bucket.
 *
 *   quorate.cluster/log/SEQ     the changes of one or more commits
 *   quorate.cluster/state/SEQ   all entries after that object (a checkpoint)
 *
 * An object is created only if its number is free, so of two writers that have seen the same end of the log, exactly one succeeds. That
 * needs no ETags, whose forms differ between stores, and writes no key twice, which some stores allow only once a second.
 *
 * Deleting an old object frees its number for a writer that was suspended, and no clock can tell that writer how long it was away. So
 * objects are deleted one by one in ascending order, and after each request, a node checks that the last object it knew still exists. If it
 * does, no later one was deleted before that request. Each attempt to write an object has another content, so that a late attempt, or
 * another suspended writer, cannot bring a deleted object back.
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
  /** A part that is random for each start of a node, a hyphen, and the number of the attempt. */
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

/** Where a node begins to read. */
export interface LogStart {
  /** The newest one. */
  readonly checkpoint: Checkpoint | undefined;
  /** Number of the last object; 0 if there is none. */
  readonly lastSeq: number;
}

/** Whether the `writer` of an object is of a version that omits the check for ten seconds after it has seen the end of the log. */
export function trustsClock(writer: string): boolean {
  return !writer.includes('-');
}

export interface CommitLogOptions {
  /** Must not repeat a write that may have taken effect. */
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
  readonly #writerPrefix: string;
  #attemptCount = 0;
  /** Why the last request has failed; undefined after a success. */
  lastFailure: QuorateError | undefined;

  constructor(options: CommitLogOptions) {
    this.#options = options;
    this.#sealer = options.sealer ?? { seal, unseal };
    this.#timeouts = new RequestTimeouts({ ...options, limitMs: requestTimeoutMs });
    this.#writerPrefix = `${Buffer.from(options.runtime.random.bytes(8)).toString('hex')}-`;
  }

  /** Whether the `writer` of an object is this node. */
  isOwn(writer: string): boolean {
    return writer.startsWith(this.#writerPrefix);
  }

  /** @throws QuorateError BACKUP_REFUSED for a store that ignores conditions */
  probe(): Promise<void> {
    const { store, runtime } = this.#options;
    const prefix = `${coordinatorFolder}/probe/`;
    return probeStore({ store, prefix, random: runtime.random, send: (request) => this.#send(request) });
  }

  async readStart(): Promise<LogStart> {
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

  async hasCheckpoint(): Promise<boolean> {
    return (await this.#list()).checkpoints.length > 0;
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

  /** Returns the object, or undefined if another writer has taken the number. */
  async append(seq: number, commits: LogObject['commits']): Promise<LogObject | undefined> {
    const key = objectKey(seq);
    const attempts: string[] = [];
    const isCreated = await this.#send(async (signal) => {
      this.#attemptCount += 1;
      const writer = this.#writerPrefix + this.#attemptCount;
      attempts.push(writer);
      return await this.#options.store.create(key, await this.#seal(key, { kind: 'commits', writer, commits }), signal);
    });
    if (!isCreated && attempts.length === 1) {
      return undefined;
    }
    // An earlier attempt may have taken the number, although its answer was lost.
    const writer = isCreated ? attempts.at(-1) : (await this.read(seq, 1))[0]?.writer;
    return writer !== undefined && attempts.includes(writer) ? { writer, commits } : undefined;
  }

  async writeCheckpoint({ seq, ...state }: Checkpoint): Promise<void> {
    const key = checkpointKey(seq);
    const content = await this.#seal(key, { kind: 'state', ...state });
    await this.#send((signal) => this.#options.store.create(key, content, signal));
  }

  /** Deletes checkpoints and objects with lower numbers. The object of the last checkpoint must stay, so that the log always has an end. */
  async deleteBefore(kept: { readonly checkpointSeq: number; readonly objectSeq: number }): Promise<void> {
    const { objects, checkpoints } = await this.#list();
    const keys = [
      ...checkpoints.filter((seq) => seq < kept.checkpointSeq).map(checkpointKey),
      ...objects.filter((seq) => seq < kept.objectSeq).map(objectKey),
    ];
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

  #seal(key: string, header: object): Promise<Uint8Array> {
    return this.#sealer.seal(key, header, new Uint8Array(), this.#options.seal);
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

/** The folder of the numbered commits. */
export const objectsPrefix = `${coordinatorFolder}/log/`;
const checkpointsPrefix = `${coordinatorFolder}/state/`;

function objectKey(seq: number): string {
  return objectsPrefix + padded(seq);
}

function checkpointKey(seq: number): string {
  return checkpointsPrefix + padded(seq);
}
