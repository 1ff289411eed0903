import {
  asQuorateError,
  decideRetry,
  errorCodes,
  hasUnknownOutcome,
  type Idempotency,
  QuorateError,
} from '../errors/interface.ts';
import { type Backoff, createBackoff, type Runtime } from '../runtime/interface.ts';
import type { Discovery } from './discovery.ts';
import type { NodeLink } from './node-link.ts';
import { readOrder } from './node-order.ts';
import type { ClientLimits, ReadPreference } from './types.ts';
import { AnswerLost, reasonOf } from './wire-error.ts';

export interface OperationsOptions {
  readonly discovery: Discovery;
  readonly limits: ClientLimits;
  readonly runtime: Runtime;
  readonly zone: string | undefined;
  /** Whether a rejected token can be replaced by logging in again. */
  readonly canLogIn: boolean;
}

/** One attempt on a node, with its timeout in milliseconds. */
export type Attempt<T> = (link: NodeLink, timeoutMs: number) => Promise<T>;

export interface PrimaryOperation<T> {
  readonly attempt: Attempt<T>;
  readonly idempotency: Idempotency;
  /**
   * For an operation with a key of this client, when the answer to one attempt was lost and a later attempt was rejected. Returns the result if
   * the lost attempt took effect; if not, ensures that it never will and returns undefined.
   */
  readonly claimKey?: Attempt<T | undefined> | undefined;
  readonly timeoutMs: number | undefined;
  /** Whether attempts can outlast their time limit; see `WriteWait`. That time is not counted. Default false. */
  readonly outlastsLongWork?: boolean;
}

/** State of an operation across its attempts. */
interface Progress {
  untilMs: number;
  readonly timeoutMs: number;
  readonly backoff: Backoff;
  /** The term that was known when the last attempt began. */
  term: number;
  /** Error of an attempt that may have taken effect. */
  doubt: QuorateError | undefined;
  /** The database on which it may have taken effect. */
  doubtedDatabase: string | undefined;
  /** Permanent error of a later attempt. */
  refusal: QuorateError | undefined;
  /** Error of the last attempt. */
  last: QuorateError | undefined;
  hasLoggedIn: boolean;
}

/** Routes operations to the right node and retries them within their time limit while that is safe. */
export class Operations {
  readonly #options: OperationsOptions;
  readonly #closing = new AbortController();
  #running = 0;
  #turn = 0;
  #failedAttempts = 0;
  #doubts = 0;

  constructor(options: OperationsOptions) {
    this.#options = options;
  }

  get counts(): { readonly operations: number; readonly failedAttempts: number; readonly doubts: number } {
    return { operations: this.#running, failedAttempts: this.#failedAttempts, doubts: this.#doubts };
  }

  close(): void {
    this.#closing.abort();
  }

  /**
   * Runs an operation on the primary.
   * @throws QuorateError COMMIT_IN_DOUBT if it may have taken effect; OVERLOADED, CANCELLED, UNAVAILABLE …
   */
  onPrimary<T>(operation: PrimaryOperation<T>): Promise<T> {
    return this.#counted(() => this.#runOnPrimary(operation));
  }

  async #runOnPrimary<T>(operation: PrimaryOperation<T>): Promise<T> {
    const progress = this.#begin(operation.timeoutMs);
    const { discovery, limits, runtime } = this.#options;
    if (discovery.use()) {
      await this.#awaitViews(progress);
    }
    for (let link = discovery.primary(); ;) {
      if (link === undefined) {
        progress.last = this.#noPrimary();
      } else {
        const attemptEndMs = runtime.clock.monotonicMs() + limits.attemptTimeoutMs;
        const done = await this.#tryOnPrimary(link, operation, progress);
        if (done !== undefined) {
          return done.value;
        }
        progress.untilMs += operation.outlastsLongWork ? Math.max(0, runtime.clock.monotonicMs() - attemptEndMs) : 0;
      }
      link = await this.#nextPrimary(link, progress);
    }
  }

  /**
   * Runs a read on any node that can serve it.
   * @param databaseId only on nodes with this database
   * @throws QuorateError TOO_STALE, WAIT_TIMEOUT if no node is fresh enough in time; SQL_ERROR, OVERLOADED …
   */
  onAny<T>(
    attempt: Attempt<T>,
    preference: ReadPreference,
    timeoutMs: number | undefined,
    databaseId?: string,
  ): Promise<T> {
    return this.#counted(async () => {
      const progress = this.#begin(timeoutMs);
      if (this.#options.discovery.use()) {
        await this.#awaitViews(progress);
      }
      for (;;) {
        for (const link of this.#readLinks(preference, databaseId)) {
          const attemptMs = this.#attemptMs(progress);
          try {
            return await attempt(link, attemptMs);
          } catch (error) {
            this.#noteFailure(link, error, progress, 'no-effect');
            this.#checkTime(progress);
          }
        }
        await this.#pause(progress);
      }
    });
  }

  /** Waits for the first poll after the start or an idle time. A silent node must leave time for the operation itself. */
  async #awaitViews({ timeoutMs }: Progress): Promise<void> {
    const { discovery, limits } = this.#options;
    await discovery.awaitViews(Math.min(limits.probeIntervalMs, timeoutMs / 2));
  }

  /** The node for the next attempt. A new primary is tried at once, and delays begin again for it. */
  async #nextPrimary(failed: NodeLink | undefined, progress: Progress): Promise<NodeLink | undefined> {
    const { discovery } = this.#options;
    const { term } = discovery.topology;
    if (term === progress.term || discovery.primary() === failed) {
      const wait = discovery.probe.begin(undefined);
      await this.#pause(progress).finally(() => discovery.probe.end(wait));
    }
    this.#checkTime(progress);
    if (discovery.topology.term !== progress.term) {
      progress.term = discovery.topology.term;
      progress.backoff.reset();
    }
    return discovery.primary();
  }

  #readLinks(preference: ReadPreference, databaseId: string | undefined): NodeLink[] {
    const { discovery, zone } = this.#options;
    this.#turn += 1;
    const order = readOrder(discovery.candidates(databaseId), { preference, zone, turn: this.#turn });
    return order.map(({ link }) => link);
  }

  async #tryOnPrimary<T>(
    link: NodeLink,
    { attempt, claimKey, idempotency }: PrimaryOperation<T>,
    progress: Progress,
  ): Promise<{ readonly value: T } | undefined> {
    const claim = progress.refusal === undefined ? undefined : claimKey;
    const timeoutMs = this.#attemptMs(progress);
    try {
      if (claim !== undefined) {
        requireSameDatabase(link, progress.doubtedDatabase);
      }
      const value = await (claim ?? attempt)(link, timeoutMs);
      if (value !== undefined) {
        return { value };
      }
    } catch (error) {
      // A repeated claim would find the key of the first one, and take it for that of the write.
      const isLostClaim = claim !== undefined && isUnclear(error);
      this.#noteFailure(link, error, progress, isLostClaim ? 'none' : idempotency);
      return undefined;
    }
    throw progress.refusal;
  }

  /** @throws QuorateError if another attempt cannot help, or is not safe */
  #noteFailure(link: NodeLink, thrown: unknown, progress: Progress, idempotency: Idempotency): void {
    const error = reasonOf(thrown);
    const isAnswerLost = thrown instanceof AnswerLost;
    progress.last = error;
    this.#failedAttempts += 1;
    if (isAnswerLost || error.code === 'UNAVAILABLE') {
      link.failed();
    }
    if (idempotency !== 'no-effect' && isUnclear(thrown)) {
      progress.doubtedDatabase ??= link.databaseId;
      this.#doubts += 1;
    }
    const isTransient =
      isUnclear(thrown) ||
      mayBeAccepted(error, link) ||
      (error.code === 'UNAUTHENTICATED' && this.#canAuthenticate(link, error, progress));
    // The time can also end between two attempts, so `#checkTime` reports that.
    const { action, doubt } = decideRetry({
      idempotency,
      error,
      isAnswerLost,
      isTransient,
      hasTime: true,
      doubt: progress.doubt,
    });
    progress.doubt = doubt;
    if (action === 'fail') {
      throw error;
    }
    if (!isTransient) {
      progress.refusal = error;
    }
    if (action === 'in-doubt') {
      throw inDoubt(progress);
    }
  }

  /** Whether another node accepts this client, or this one may after another login. */
  #canAuthenticate(link: NodeLink, error: QuorateError, progress: Progress): boolean {
    const { discovery, canLogIn } = this.#options;
    link.noteRefusal(error);
    if (link.refusesClient && discovery.candidates(link.databaseId).every((other) => other.link !== link)) {
      return true;
    }
    if (!canLogIn || progress.hasLoggedIn) {
      return false;
    }
    progress.hasLoggedIn = true;
    return true;
  }

  async #counted<T>(run: () => Promise<T>): Promise<T> {
    const { maxOperations } = this.#options.limits;
    if (this.#running >= maxOperations) {
      throw new QuorateError(
        'OVERLOADED',
        `this client has reached its limit of ${maxOperations} concurrent operations`,
        {
          hint: 'Run fewer operations at once, or raise maxOperations.',
          details: { limit: maxOperations },
        },
      );
    }
    this.#running += 1;
    try {
      return await run();
    } finally {
      this.#running -= 1;
    }
  }

  #begin(timeoutMs = this.#options.limits.timeoutMs): Progress {
    const { discovery, limits, runtime } = this.#options;
    return {
      term: discovery.topology.term,
      untilMs: runtime.clock.monotonicMs() + timeoutMs,
      timeoutMs,
      backoff: createBackoff(runtime.random, limits.backoffInitialMs, limits.backoffMaxMs),
      doubt: undefined,
      doubtedDatabase: undefined,
      refusal: undefined,
      last: undefined,
      hasLoggedIn: false,
    };
  }

  /** @throws QuorateError like `#checkTime`, which is no failure of an attempt or of its node */
  #attemptMs(progress: Progress): number {
    return Math.min(this.#checkTime(progress), this.#options.limits.attemptTimeoutMs);
  }

  /** Remaining milliseconds. @throws QuorateError if the time is up or the client was closed */
  #checkTime(progress: Progress): number {
    const { doubt, last, timeoutMs, untilMs } = progress;
    const leftMs = untilMs - this.#options.runtime.clock.monotonicMs();
    if (leftMs > 0 && !this.#closing.signal.aborted) {
      return leftMs;
    }
    if (doubt !== undefined) {
      throw inDoubt(progress, leftMs <= 0);
    }
    if (this.#closing.signal.aborted) {
      throw new QuorateError('CANCELLED', 'the client was closed');
    }
    const { code, message, hint } = last ?? new QuorateError('UNAVAILABLE', 'no attempt could be made');
    throw new QuorateError(code, `${message}; gave up after ${timeoutMs} ms`, { hint, cause: last });
  }

  /** Refreshes the topology and waits until it changes or the next attempt is due. */
  async #pause(progress: Progress): Promise<void> {
    const { discovery, runtime } = this.#options;
    const leftMs = this.#checkTime(progress);
    const changed = new AbortController();
    const unsubscribe = discovery.subscribe(() => changed.abort());
    const signal = AbortSignal.any([changed.signal, this.#closing.signal]);
    void discovery.refresh();
    await runtime.timers.sleep(Math.min(progress.backoff.nextDelayMs(), leftMs), signal).catch(() => {});
    unsubscribe();
    this.#checkTime(progress);
  }

  #noPrimary(): QuorateError {
    const { lastError } = this.#options.discovery;
    return new QuorateError('UNAVAILABLE', 'no primary found', {
      hint: lastError === undefined ? undefined : `Last error: ${lastError.message}`,
      cause: lastError,
    });
  }
}

/**
 * Another member of a multi-primary database cannot tell whether a write has taken effect.
 * @throws QuorateError COMMIT_IN_DOUBT
 */
export function requireSameDatabase({ url, databaseId }: NodeLink, doubted: string | undefined): void {
  if (databaseId !== undefined && doubted !== undefined && databaseId !== doubted) {
    throw new QuorateError('COMMIT_IN_DOUBT', `${url} is another member, which does not know the outcome`);
  }
}

/** Whether an operation may have taken effect although it failed. */
export function isUnclear(thrown: unknown): boolean {
  return thrown instanceof AnswerLost || hasUnknownOutcome(asQuorateError(thrown));
}

/** Whether the operation was not started, and another node, or this one soon, may accept it. */
function mayBeAccepted({ code }: QuorateError, { standsForPrimary }: NodeLink): boolean {
  const { retry } = errorCodes[code];
  return retry !== undefined && retry !== 'later' && !(standsForPrimary && retry === 'on the primary');
}

function inDoubt({ doubt, refusal, timeoutMs }: Progress, isTimeUp = false): QuorateError {
  const limit = isTimeUp ? ` within ${timeoutMs} ms` : '';
  const outcome =
    refusal === undefined
      ? `could not confirm${limit} whether the write was committed`
      : `repeating the write failed (${refusal.message}), but an earlier attempt may have committed it`;
  return new QuorateError('COMMIT_IN_DOUBT', `${outcome}: ${doubt?.message}`, {
    cause: refusal ?? doubt,
    hint: 'Retry with the same key, or check the data before you retry.',
  });
}
