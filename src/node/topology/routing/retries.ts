/** How a node repeats what it passes to others: SQL until a primary answers, and commands and streams once for each member. */
import type { GroupMember } from '../../../cluster/interface.ts';
import { LockDeadline } from '../../../database/interface.ts';
import {
  asQuorateError,
  decideRetry,
  errorCodes,
  type Idempotency,
  type QuorateError,
} from '../../../errors/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';

/**
 * The delay between two attempts is this share of the time since the first failure, within the bounds in milliseconds. Doubling it would
 * make the pause of a move or a switchover up to twice as long.
 */
const retryDelay = { share: 0.2, minMs: 10, maxMs: 1_000 };

/** The delays of one request. They begin anew with each term, whose primary is known a moment before it accepts writes. */
class RetryDelays {
  #since: { readonly term: number | undefined; readonly atMs: number } | undefined;

  nextMs(term: number | undefined, nowMs: number): number {
    if (this.#since === undefined || this.#since.term !== term) {
      this.#since = { term, atMs: nowMs };
    }
    const { share, minMs, maxMs } = retryDelay;
    return Math.min(maxMs, Math.max(minMs, Math.round(share * (nowMs - this.#since.atMs))));
  }
}

export interface RetriedRequest<Result> {
  readonly idempotency: Idempotency;
  /** Milliseconds for which attempts are repeated. */
  readonly waitMs: number;
  /** Milliseconds for which all attempts together may wait for the write lock. */
  readonly lockTimeoutMs: number | undefined;
  /** The reason, if no attempt can succeed any more. */
  readonly refusal?: (() => QuorateError | undefined) | undefined;
  /** Chooses the target anew each time. */
  attempt(deadline: LockDeadline): Promise<Result>;
  /** Whether a later attempt may succeed. */
  isTransient(error: QuorateError): boolean;
  /** What the client is told if a transient error lasts. The client has not chosen the node that refused. */
  explain(error: QuorateError): QuorateError;
  /** The last known term of the database's group. */
  term(): number | undefined;
  /** Waits for the next attempt, at most for `delayMs`. */
  pause(error: QuorateError, delayMs: number): Promise<void>;
}

/** @throws QuorateError COMMIT_IN_DOUBT if any attempt may have taken effect, whatever became of later ones */
export async function withRetries<Result>(clock: Clock, request: RetriedRequest<Result>): Promise<Result> {
  const { idempotency, waitMs } = request;
  const deadline = new LockDeadline(clock, request.lockTimeoutMs);
  const endOfWaitMs = () => clock.monotonicMs() + Math.min(waitMs, deadline.remainingMs);
  let untilMs = endOfWaitMs();
  const delays = new RetryDelays();
  let doubt: QuorateError | undefined;
  let failure = request.refusal?.();
  for (let isFirst = true; failure === undefined; isFirst = false) {
    try {
      return await request.attempt(deadline);
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (isFirst && error.code === 'LEASE_LOST') {
        // The first attempt may have queued for minutes behind a long transaction, while the group had a primary.
        untilMs = endOfWaitMs();
      }
      const isTransient = request.isTransient(error);
      const decision = decideRetry({ idempotency, error, isTransient, hasTime: clock.monotonicMs() <= untilMs, doubt });
      doubt = decision.doubt;
      if (decision.action !== 'repeat') {
        failure = deadline.finalError({ error: isTransient ? request.explain(error) : error, isTransient });
        break;
      }
      const nowMs = clock.monotonicMs();
      await request.pause(error, Math.min(delays.nextMs(request.term(), nowMs), Math.max(1, untilMs - nowMs)));
      failure = request.refusal?.();
    }
  }
  throw doubt ?? failure;
}

/**
 * Whether a node has refused because it is not the primary. The coordinator can name it a moment before it leads, and after it has stepped
 * down. An error with the detail `hub` is about the hub of a multi-primary database instead.
 */
export function isNotPrimary({ code, details }: QuorateError): boolean {
  return errorCodes[code].retry === 'on the primary' && details?.['hub'] === undefined;
}

/**
 * Returns the answer of the first member that gives one, or why each has not.
 * @param mayAskNext whether an error proves that repeating the request does no harm. Other errors are thrown
 */
export async function askInTurn<Answer>(
  members: readonly GroupMember[],
  ask: (member: GroupMember) => Promise<Answer>,
  mayAskNext: (error: unknown) => boolean,
): Promise<{ readonly answer: Answer } | { readonly reasons: string[] }> {
  const reasons: string[] = [];
  for (const member of members) {
    try {
      return { answer: await ask(member) };
    } catch (error) {
      if (!mayAskNext(error)) {
        throw error;
      }
      reasons.push(`${member.name}: ${error instanceof Error ? error.message : String(error)}`);
    }
  }
  return { reasons };
}
