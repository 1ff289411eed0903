import type { ClientDuplexStream, StatusObject } from '@grpc/grpc-js';
import { isQuorateError, type QuorateError } from '../errors/interface.ts';
import type { etcd } from '../proto/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule } from '../runtime/interface.ts';
import {
  type CommitAnswer,
  type Coordinator,
  type CoordinatorChange,
  type CoordinatorCondition,
  type CoordinatorEntry,
  type CoordinatorListener,
  type CoordinatorView,
  type MirrorListener,
  maxCoordinatorEntries,
  viewTooLarge,
} from './coordinator.ts';
import { EtcdMirror } from './etcd-mirror.ts';
import { findMember, keyRange, range, toEntry, transaction } from './etcd-requests.ts';
import {
  type EtcdError,
  type EtcdMember,
  EtcdSession,
  type EtcdSessionOptions,
  etcdUnavailable,
  failureKind,
  isConnectionFailure,
  isTooLarge,
  reasonOf,
  refusal,
} from './etcd-session.ts';

interface EtcdCoordinatorOptions extends EtcdSessionOptions {
  /** Prefix of all keys; not empty. */
  readonly prefix: string;
}

/** Coordinator on an etcd cluster, version 3.4 or newer. `docs/coordinators.md` describes which failures it survives. */
export class EtcdCoordinator implements Coordinator {
  readonly #prefix: string;
  readonly #timeoutMs: number;
  readonly #session: EtcdSession;
  readonly #runtime: Runtime;
  readonly #mirrors = new Set<EtcdMirror>();

  constructor(options: EtcdCoordinatorOptions, runtime: Runtime) {
    this.#prefix = options.prefix;
    this.#timeoutMs = options.timeoutMs;
    this.#session = new EtcdSession(options, runtime);
    this.#runtime = runtime;
  }

  async get(key: string): Promise<CoordinatorEntry | undefined> {
    const { kvs } = await this.#range({ key: Buffer.from(this.#prefix + key), limit: 1n });
    return kvs[0] === undefined ? undefined : toEntry(this.#prefix, kvs[0]);
  }

  async list(prefix: string): Promise<CoordinatorView> {
    try {
      const limit = BigInt(maxCoordinatorEntries + 1);
      const { header, kvs } = await this.#range({ ...keyRange(this.#prefix + prefix), limit });
      return { revision: Number(header?.revision), entries: kvs.map((found) => toEntry(this.#prefix, found)) };
    } catch (error) {
      throw isTooLarge(error as EtcdError) ? viewTooLarge(prefix) : error;
    }
  }

  async keys(prefix: string): Promise<string[]> {
    const { kvs } = await this.#range({ ...keyRange(this.#prefix + prefix), limit: 0n, keysOnly: true });
    return kvs.map(({ key }) => key.toString().slice(this.#prefix.length));
  }

  #range(request: Parameters<typeof range>[0]): Promise<etcd.RangeResponse> {
    return this.#session.repeat((to) => to.send(range(request)));
  }

  mirror(prefix: string, listener: MirrorListener): Disposable {
    const mirror = new EtcdMirror({
      session: this.#session,
      runtime: this.#runtime,
      root: this.#prefix,
      prefix,
      listener,
    });
    this.#mirrors.add(mirror);
    return {
      [Symbol.dispose]: () => {
        this.#mirrors.delete(mirror);
        mirror[Symbol.dispose]();
      },
    };
  }

  watch(prefix: string, listener: CoordinatorListener): Disposable {
    return new EtcdWatch(this.#session, this.#runtime, this.#prefix + prefix, listener);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#session[Symbol.dispose]();
  }

  /**
   * A commit without a response may have succeeded, so it is sent only once, to a member that has just proved to have a
   * majority.
   */
  async commit(
    conditions: readonly CoordinatorCondition[],
    changes: readonly CoordinatorChange[],
  ): Promise<CommitAnswer> {
    const { clock } = this.#runtime;
    const endMs = clock.monotonicMs() + this.#timeoutMs;
    const member = await findMember(this.#session, this.#prefix);
    const request = transaction(this.#prefix, conditions, changes);
    try {
      const leftMs = Math.max(1, endMs - clock.monotonicMs());
      return this.#answer(await this.#session.attempt(member, leftMs, (to) => to.send(request)), changes);
    } catch (error) {
      throw this.#commitFailure(member, error as EtcdError);
    }
  }

  async renew(
    conditions: readonly CoordinatorCondition[],
    changes: readonly CoordinatorChange[],
  ): Promise<CommitAnswer> {
    const request = transaction(this.#prefix, conditions, changes);
    return this.#answer(await this.#session.repeat((to) => to.send(request), { isRenewal: true }), changes);
  }

  #answer({ header, succeeded }: etcd.TxnResponse, changes: readonly CoordinatorChange[]): CommitAnswer {
    const revision = Number(header?.revision);
    if (succeeded) {
      for (const mirror of this.#mirrors) {
        mirror.expect(revision, changes);
      }
    }
    return { done: succeeded, revision };
  }

  #commitFailure(member: EtcdMember, error: EtcdError): QuorateError {
    if (isQuorateError(error)) {
      return error;
    }
    const inDoubt = failureKind(error) === 'elsewhere';
    if (inDoubt) {
      this.#session.leave(member);
    }
    return etcdUnavailable(new Map([[member.name, error]]), { inDoubt });
  }
}

/** Milliseconds between progress requests to a member, and after which a silent member is replaced. */
const progressIntervalMs = 1_000;
const silenceMs = 3_000;
/** Backoff in milliseconds before a broken watch is opened again. */
const firstRetryMs = 20;
const longestRetryMs = 1_000;

type WatchStream = ClientDuplexStream<etcd.WatchRequest, etcd.WatchResponse>;

/**
 * Watches a prefix, switching between members as needed. Each new watch starts at the current revision and calls the listener,
 * which reads the current state. So no revision has to be remembered, which etcd might have compacted.
 */
class EtcdWatch implements Disposable {
  readonly #session: EtcdSession;
  readonly #runtime: Runtime;
  readonly #prefix: string;
  readonly #listener: CoordinatorListener;
  readonly #backoff: Backoff;
  #stream: WatchStream | undefined;
  readonly #schedule: Schedule;
  #heardAtMs = 0;
  #reported = false;

  constructor(session: EtcdSession, runtime: Runtime, prefix: string, listener: CoordinatorListener) {
    this.#session = session;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
    this.#prefix = prefix;
    this.#listener = listener;
    this.#backoff = createBackoff(runtime.random, firstRetryMs, longestRetryMs);
    void this.#begin();
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#stream?.cancel();
  }

  async #begin(): Promise<void> {
    const { member } = this.#session;
    try {
      const metadata = await this.#session.metadata(member, this.#session.shareMs);
      if (!this.#schedule.hasEnded) {
        this.#follow(member, member.clients.watch.watch(metadata));
      }
    } catch (error) {
      this.#retry(member, error as EtcdError);
    }
  }

  #follow(member: EtcdMember, stream: WatchStream): void {
    this.#stream = stream;
    this.#heardAtMs = this.#runtime.clock.monotonicMs();
    stream.on('data', (response: etcd.WatchResponse) => this.#hear(member, stream, response));
    stream.on('error', (error: EtcdError) => this.#end(member, stream, error));
    // Also emitted for a stream that ends without an error.
    stream.on('status', ({ details }: StatusObject) => this.#end(member, stream, refusal(details)));
    stream.write({ requestUnion: { $case: 'createRequest', value: { ...keyRange(this.#prefix), startRevision: 0n } } });
    this.#askForProgress(stream);
  }

  /** A stalled member keeps its connections open; only missing responses reveal it. */
  #askForProgress(stream: WatchStream): void {
    this.#schedule.every(progressIntervalMs, () => {
      const isSilent = this.#runtime.clock.monotonicMs() - this.#heardAtMs > silenceMs;
      if (isSilent) {
        stream.cancel();
      } else {
        stream.write({ requestUnion: { $case: 'progressRequest', value: {} } });
      }
      return !isSilent;
    });
  }

  #hear(member: EtcdMember, stream: WatchStream, response: etcd.WatchResponse): void {
    const { created, canceled, cancelReason, events } = response;
    this.#heardAtMs = this.#runtime.clock.monotonicMs();
    if (canceled) {
      this.#end(member, stream, refusal(cancelReason));
      stream.cancel();
      return;
    }
    if (created) {
      this.#backoff.reset();
      this.#reported = false;
    }
    if (!this.#schedule.hasEnded && (created || events.length > 0)) {
      this.#listener.changed();
    }
  }

  #end(member: EtcdMember, stream: WatchStream, error: EtcdError): void {
    if (stream === this.#stream) {
      this.#stream = undefined;
      this.#schedule.cancel();
      this.#retry(member, error);
    }
  }

  #retry(member: EtcdMember, error: EtcdError): void {
    if (this.#schedule.hasEnded) {
      return;
    }
    if (!this.#reported) {
      this.#reported = true;
      this.#runtime.logger.warn(
        { member: member.name, reason: reasonOf(error) },
        'lost the watch on etcd; reconnecting',
      );
    }
    if (failureKind(error) === 'authenticate') {
      this.#session.forgetToken();
    } else {
      this.#session.leave(member);
    }
    if (isConnectionFailure(error)) {
      member.disconnect();
    }
    this.#schedule.after(this.#backoff.nextDelayMs(), () => void this.#begin());
  }
}
