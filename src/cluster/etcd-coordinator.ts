/** Implements the coordinator on etcd. "Member" here means a server of the etcd cluster. */
import { isQuorateError, type QuorateError } from '../errors/interface.ts';
import type { etcd } from '../proto/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import {
  type CommitAnswer,
  type Coordinator,
  type CoordinatorChange,
  type CoordinatorCondition,
  type CoordinatorEntry,
  type CoordinatorListing,
  listingTooLargeError,
  type MirrorListener,
  maxCoordinatorEntries,
} from './coordinator.ts';
import { EtcdMirror } from './etcd-mirror.ts';
import { findMemberWithQuorum, keyRange, rangeRequest, toEntry, transactionRequest } from './etcd-requests.ts';
import {
  type EtcdError,
  type EtcdMember,
  EtcdSession,
  type EtcdSessionOptions,
  etcdUnavailableError,
  failureKind,
  isResponseTooLarge,
} from './etcd-session.ts';

interface EtcdCoordinatorOptions extends EtcdSessionOptions {
  /** Prefix of all keys; not empty. */
  readonly prefix: string;
}

/** Coordinator on an etcd cluster, version 3.4 or newer. `docs/internals/coordination.md` describes which failures it survives. */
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
    const { kvs } = await this.#readRange({ key: Buffer.from(this.#prefix + key), limit: 1n });
    return kvs[0] === undefined ? undefined : toEntry(this.#prefix, kvs[0]);
  }

  async list(prefix: string): Promise<CoordinatorListing> {
    try {
      const limit = BigInt(maxCoordinatorEntries + 1);
      const { header, kvs } = await this.#readRange({ ...keyRange(this.#prefix + prefix), limit });
      return { revision: Number(header?.revision), entries: kvs.map((found) => toEntry(this.#prefix, found)) };
    } catch (error) {
      throw isResponseTooLarge(error as EtcdError) ? listingTooLargeError(prefix) : error;
    }
  }

  async keys(prefix: string): Promise<string[]> {
    // To etcd, a limit of 0 means no limit.
    const { kvs } = await this.#readRange({ ...keyRange(this.#prefix + prefix), limit: 0n, keysOnly: true });
    return kvs.map(({ key }) => key.toString().slice(this.#prefix.length));
  }

  #readRange(request: Parameters<typeof rangeRequest>[0]): Promise<etcd.RangeResponse> {
    return this.#session.withFailover((to) => to.send(rangeRequest(request)));
  }

  mirror(prefix: string, listener: MirrorListener): Disposable {
    const mirror = new EtcdMirror({
      session: this.#session,
      runtime: this.#runtime,
      rootPrefix: this.#prefix,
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

  async [Symbol.asyncDispose](): Promise<void> {
    this.#session[Symbol.dispose]();
  }

  /**
   * A commit without a response may have succeeded, so it is never retried. It is sent once, to a member that has just answered a
   * linearizable read and therefore has a majority.
   */
  async commit(
    conditions: readonly CoordinatorCondition[],
    changes: readonly CoordinatorChange[],
  ): Promise<CommitAnswer> {
    const { clock } = this.#runtime;
    const deadlineMs = clock.monotonicMs() + this.#timeoutMs;
    const member = await findMemberWithQuorum(this.#session, this.#prefix);
    const request = transactionRequest(this.#prefix, conditions, changes);
    try {
      const remainingMs = Math.max(1, deadlineMs - clock.monotonicMs());
      return this.#toCommitAnswer(
        await this.#session.runOnMember(member, remainingMs, (to) => to.send(request)),
        changes,
      );
    } catch (error) {
      throw this.#commitError(member, error as EtcdError);
    }
  }

  async renew(
    conditions: readonly CoordinatorCondition[],
    changes: readonly CoordinatorChange[],
  ): Promise<CommitAnswer> {
    const request = transactionRequest(this.#prefix, conditions, changes);
    return this.#toCommitAnswer(
      await this.#session.withFailover((to) => to.send(request), { isRenewal: true }),
      changes,
    );
  }

  #toCommitAnswer({ header, succeeded }: etcd.TxnResponse, changes: readonly CoordinatorChange[]): CommitAnswer {
    const revision = Number(header?.revision);
    if (succeeded) {
      for (const mirror of this.#mirrors) {
        mirror.expectCommit(revision, changes);
      }
    }
    return { done: succeeded, revision };
  }

  #commitError(member: EtcdMember, error: EtcdError): QuorateError {
    if (isQuorateError(error)) {
      return error;
    }
    // `elsewhere` is a failure that another member might not have, such as a timeout. The commit may then have been applied.
    const inDoubt = failureKind(error) === 'elsewhere';
    if (inDoubt) {
      this.#session.switchFrom(member);
    }
    return etcdUnavailableError(new Map([[member.name, error]]), { inDoubt });
  }
}
