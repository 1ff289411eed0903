/** What a node does when a successor has asked for its lease; see `handover-request.ts`. */

import { asQuorateError } from '../../../errors/interface.ts';
import { notListeningPort } from '../../basics/group-config/group-changes.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { BucketContext } from './bucket-context.ts';
import { handOverAndStay } from './handover.ts';
import type { HandoverRequest, HandoverRequestStore } from './handover-request.ts';
import type { PrimaryContact } from './primary-contact.ts';

/** Number of leases after which a successor that has not become primary loses its request. */
const patienceLeases = 5;

/** Milliseconds until a step that has failed is tried again. */
const retryMs = 1_000;

/** How far this node has answered the request of one epoch. Times are by the monotonic clock. */
type Answer =
  | { readonly kind: 'leading' }
  /** This node leads nothing, and the successor has yet to be elected. */
  | { readonly kind: 'waiting'; readonly sinceMs: number }
  | { readonly kind: 'replaced' };

interface PredecessorOptions {
  readonly requests: HandoverRequestStore;
  readonly contact: PrimaryContact;
  /** Whether another node has started before this one. */
  readonly isOlder: (nodeId: string) => boolean;
  /** Called before another node can lead, so that no read sees an old state. */
  readonly onWithdrawn: () => void;
}

/** See the top of this file. */
export class Predecessor {
  readonly #context: BucketContext;
  readonly #options: PredecessorOptions;
  #epoch = 0;
  /** The node whose request this one has last answered. */
  #successorId: string | undefined;
  #answer: Answer = { kind: 'leading' };
  /** When the next step may start, by the monotonic clock; Infinity while one is running. */
  #notBeforeMs = 0;

  constructor(context: BucketContext, options: PredecessorOptions) {
    this.#context = context;
    this.#options = options;
  }

  /**
   * The request that replaces this node, unless it comes from a permanent machine. A later node does not name this one if that was no member
   * at the time, as during its start or after a handover.
   */
  get #request(): HandoverRequest | undefined {
    const { requests, isOlder } = this.#options;
    const ownId = this.#context.identity.nodeId;
    const request = requests.live;
    if (request === undefined || request.successor.nodeId === ownId || this.#isPermanent(request.successor.nodeId)) {
      return undefined;
    }
    const isNamed = request.replaced.some(({ nodeId }) => nodeId === ownId);
    return isNamed || !isOlder(request.successor.nodeId) ? request : undefined;
  }

  /** That this node has followed another one shows nothing if it has handed over to it, or accepts no connections itself. */
  #isPermanent(nodeId: string): boolean {
    const { contact } = this.#options;
    const mayBeUnreachable = nodeId === this.#successorId || this.#context.self().port === notListeningPort;
    return contact.wasFollowedBy(nodeId) || (contact.hasFollowed(nodeId) && !mayBeUnreachable);
  }

  /** Whether this node must leave the elections to another one. */
  get hasSuccessor(): boolean {
    return this.#request !== undefined;
  }

  /** Whether that one may be the primary already, and this node has not been able to follow it. */
  get isReplaced(): boolean {
    const request = this.#request;
    const hasHandedOver = request?.lease.epoch === this.#epoch && this.#answer.kind !== 'leading';
    return hasHandedOver && !this.#options.contact.hasFollowed(request.successor.nodeId);
  }

  /** Takes the next step of the answer. Call this regularly. */
  answer(): void {
    const { memberships, coordination, runtime } = this.#context;
    const request = this.#request;
    const nowMs = runtime.clock.monotonicMs();
    if (request === undefined || nowMs < this.#notBeforeMs) {
      return;
    }
    this.#successorId = request.successor.nodeId;
    if (request.lease.epoch !== this.#epoch) {
      this.#epoch = request.lease.epoch;
      this.#answer = { kind: 'leading' };
    }
    if ([...memberships.values()].some(({ isLeading }) => isLeading)) {
      this.#run(this.#handOver(request));
    } else if (coordination.map.group(systemDatabaseName).leader?.nodeId === request.successor.nodeId) {
      this.#answer = { kind: 'replaced' };
    } else if (this.#answer.kind !== 'waiting') {
      this.#answer = { kind: 'waiting', sinceMs: nowMs };
    } else if (nowMs - this.#answer.sinceMs > patienceLeases * request.lease.leaseMs) {
      const { requests } = this.#options;
      this.#run(requests.replace(requests.stored, undefined));
    }
  }

  #handOver({ successor }: HandoverRequest): Promise<void> {
    const { clock, logger } = this.#context.runtime;
    return handOverAndStay(this.#context, () => {
      this.#answer = { kind: 'waiting', sinceMs: clock.monotonicMs() };
      this.#options.onWithdrawn();
      logger.info({ node: successor.name }, 'handing over to a node that cannot reach this one');
    });
  }

  #run(step: Promise<unknown>): void {
    const { clock, logger } = this.#context.runtime;
    this.#notBeforeMs = Infinity;
    step.then(
      () => {
        this.#notBeforeMs = 0;
      },
      (error: unknown) => {
        const { code, message } = asQuorateError(error);
        this.#notBeforeMs = clock.monotonicMs() + retryMs;
        logger.warn({ code, error: message }, 'could not answer the request for a handover; retrying');
      },
    );
  }

  /** Call this when the process ends with an error. @throws QuorateError COORDINATOR_UNAVAILABLE */
  async recordFailure(): Promise<void> {
    const { requests } = this.#options;
    const request = this.#request;
    if (request !== undefined && this.isReplaced) {
      await requests.replace(requests.stored, { ...request, hasReplacedFailed: true });
    }
  }
}
