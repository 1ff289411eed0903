/**
 * Decides where each SQL request runs in a cluster that spreads its databases: on the copy of this node, or on a member. It decides anew
 * for each attempt, so that a request outlasts a move or a failover. A request travels one hop at most: a node refuses what it cannot
 * answer for another node, which then tries again.
 */

import { setMaxListeners } from 'node:events';
import type { GroupMember } from '../../../cluster/interface.ts';
import type { LockDeadline, Position } from '../../../database/interface.ts';
import {
  asQuorateError,
  type ErrorCode,
  endsWithFailover,
  type Idempotency,
  QuorateError,
} from '../../../errors/interface.ts';
import type { RemoteDatabase } from '../../../grpc-client/interface.ts';
import { type Runtime, Schedule } from '../../../runtime/interface.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { UpstreamClients } from '../../catalog/upstream/upstream-clients.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import { clusterUserName } from '../../clients/auth/user-directory.ts';
import type { Groups } from '../groups/groups.ts';
import type { Placement } from '../placement/placement.ts';
import { isNotPrimary, withRetries } from './retries.ts';

/** Maximum pause between two attempts, in milliseconds. Only members of a group are woken by its new primary. */
const maxPauseMs = 200;

/** Milliseconds that one attempt waits for a connection. */
const connectTimeoutMs = 2_000;

/** Milliseconds for which a primary that does not lead yet is the only member asked. Waking the others could make one of them take over. */
const primaryOnlyMs = 1_000;

/** Milliseconds between two checks whether the nodes that were sent requests still run. */
const livenessIntervalMs = 250;

/**
 * Milliseconds for which a write without a key keeps waiting for a node that has lost its lease. It cannot be repeated, so cancelling it
 * only fails it, whereas an overloaded node is back in a moment and answers.
 */
const unrepeatableGraceMs = 5_000;

/** Number of databases whose last proxied write is remembered. */
const maxRememberedWrites = 10_000;

/** Milliseconds that a read waits until its copy shows the last proxied write. A failover may have lost that, so it then runs anyway. */
const ownWriteWaitMs = 5_000;

/** Errors of a node that does not have the database yet, or whose copy is behind while the primary changes. */
const errorsOfOneMember: ReadonlySet<ErrorCode> = new Set(['DATABASE_NOT_FOUND', 'NOT_IN_GROUP', 'TOO_STALE']);

/** A request, with the ways to run it on this node and on another. */
export interface RoutedRequest<Result> {
  readonly idempotency: Idempotency;
  /** Whether a replica on this node cannot answer it. Default false. */
  readonly needsPrimary?: boolean | undefined;
  /** Milliseconds for which all attempts together may wait for the write lock. Each attempt gets the rest. */
  readonly lockTimeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  local(lockTimeoutMs: number | undefined): Promise<Result>;
  remote(target: ProxyTarget, lockTimeoutMs: number | undefined): Promise<Result>;
}

/** The member to which an attempt goes. */
export interface ProxyTarget {
  readonly nodeId: string;
  readonly database: RemoteDatabase;
}

/** The parts of a node that the proxy uses. */
interface ProxyingNode {
  readonly identity: { readonly nodeId: string; readonly nodeName: string };
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  readonly databases: Pick<DatabaseCatalog, 'has'>;
  readonly upstreams: Pick<UpstreamClients, 'remoteDatabase'>;
  readonly groups: Pick<Groups, 'isAlive' | 'requestPrimary'> | undefined;
  requirePlacement(): Placement;
}

interface Failure {
  /** Undefined if the attempt ran on this node. */
  readonly member: GroupMember | undefined;
  readonly error: QuorateError;
}

/** Cancels the requests to a node that has lost its lease, because a machine that has failed answers nothing. */
interface NodeWatch {
  repeatable: AbortController;
  readonly unrepeatable: AbortController;
  lastAliveMs: number;
}

interface ProxiedWrite {
  readonly position: Position;
  /** The last node that is known to show it. */
  shownBy: string;
}

/** See the top of this file. */
export class SqlProxy implements Disposable {
  readonly #node: ProxyingNode;
  #schedule: Schedule | undefined;
  /** By node id. */
  readonly #watches = new Map<string, NodeWatch>();
  /** By database; the oldest first. */
  readonly #lastWrites = new Map<string, ProxiedWrite>();

  constructor(node: ProxyingNode) {
    this.#node = node;
  }

  /**
   * Runs a request wherever the database is. The caller checks the permissions: the other node does not.
   * @throws QuorateError COMMIT_IN_DOUBT if any attempt may have taken effect; UNAVAILABLE; errors of the request
   */
  async run<Result>(name: string, { isNode }: Identity, request: RoutedRequest<Result>): Promise<Result> {
    const placement = this.#node.requirePlacement();
    if (isNode) {
      return await this.#runForNode(placement, name, request);
    }
    if (!this.#node.databases.has(name)) {
      await placement.locate(name);
    }
    return await this.#runWithRetries(placement, name, request);
  }

  async #runForNode<Result>(placement: Placement, name: string, request: RoutedRequest<Result>): Promise<Result> {
    if (placement.remoteMembers(name) !== undefined) {
      throw new QuorateError('UNAVAILABLE', `${this.#node.identity.nodeName} has no current copy of database ${name}`, {
        hint: 'The database is moving. Try again in a moment.',
      });
    }
    try {
      return await request.local(request.lockTimeoutMs);
    } catch (error) {
      if (endsWithChangeOfGroup(asQuorateError(error))) {
        // An idle group elects a primary only on request, and a node that is no member cannot make one.
        this.#node.groups?.requestPrimary(name).catch(() => {});
      }
      throw error;
    }
  }

  async #runWithRetries<Result>(placement: Placement, name: string, request: RoutedRequest<Result>): Promise<Result> {
    const { runtime, options } = this.#node;
    const startMs = runtime.clock.monotonicMs();
    const failedNodes = new Set<string>();
    let member: GroupMember | undefined;
    return await withRetries(runtime.clock, {
      idempotency: request.idempotency,
      lockTimeoutMs: request.lockTimeoutMs,
      waitMs: options.limits.groupWriteWaitMs,
      attempt: (deadline) => {
        member = this.#chooseMember(this.#membersFor(placement, name, request), failedNodes);
        return this.#attempt(name, request, member, deadline);
      },
      isTransient: (error) => maySucceedLater(placement, name, request, { member, error }),
      explain: (error) => noAnswerError(name, error),
      term: () => placement.cluster.termOf(name),
      pause: (error, delayMs) => {
        const waitedMs = runtime.clock.monotonicMs() - startMs;
        if (member !== undefined && !isAskedAgain(placement, name, { member, error }, waitedMs)) {
          failedNodes.add(member.nodeId);
        }
        return runtime.timers.sleep(Math.min(delayMs, maxPauseMs));
      },
    });
  }

  /** @param member undefined for this node */
  #attempt<Result>(
    name: string,
    request: RoutedRequest<Result>,
    member: GroupMember | undefined,
    deadline: LockDeadline,
  ): Promise<Result> {
    const lockTimeoutMs = deadline.timeoutMs === undefined ? undefined : deadline.remainingMs;
    return member === undefined
      ? request.local(lockTimeoutMs)
      : request.remote(this.#targetOf(member, name, request.idempotency), lockTimeoutMs);
  }

  /** The members that may answer, the best first; undefined if this node does. */
  #membersFor(
    placement: Placement,
    name: string,
    { needsPrimary }: RoutedRequest<unknown>,
  ): readonly GroupMember[] | undefined {
    const members = placement.remoteMembers(name);
    if (members !== undefined || !needsPrimary) {
      return members;
    }
    const group = placement.cluster.groupOf(name);
    const primary = group?.config.members.find(({ nodeId }) => nodeId === group.primary);
    const isElsewhere = primary !== undefined && primary.nodeId !== this.#node.identity.nodeId;
    return isElsewhere && this.#mayRun(primary.nodeId) ? [primary] : undefined;
  }

  /** The best member that has not failed this request. When all have, they get another turn. */
  #chooseMember(members: readonly GroupMember[] | undefined, failedNodes: Set<string>): GroupMember | undefined {
    const running = members?.filter(({ nodeId }) => this.#mayRun(nodeId));
    const candidates = running?.length === 0 ? members : running;
    if (candidates?.every(({ nodeId }) => failedNodes.has(nodeId))) {
      failedNodes.clear();
    }
    return candidates?.find(({ nodeId }) => !failedNodes.has(nodeId));
  }

  #mayRun(nodeId: string): boolean {
    return this.#node.groups?.isAlive(nodeId) !== false;
  }

  #targetOf({ nodeId, host, port }: GroupMember, name: string, idempotency: Idempotency): ProxyTarget {
    const { upstreams, options } = this.#node;
    const password = options.cluster?.clusterSecret ?? '';
    const upstream = { host, port, database: name, username: clusterUserName, password };
    const gone = this.#watchOf(nodeId)?.[idempotency === 'none' ? 'unrepeatable' : 'repeatable'].signal;
    return { nodeId, database: upstreams.remoteDatabase(upstream, { waitMs: connectTimeoutMs, gone }) };
  }

  /** Undefined for a node without a lease: it may run all the same, so its requests must not be cancelled at once. */
  #watchOf(nodeId: string): NodeWatch | undefined {
    if (!this.#mayRun(nodeId)) {
      return undefined;
    }
    if (this.#schedule === undefined) {
      this.#schedule = new Schedule(this.#node.runtime.timers);
      this.#schedule.every(livenessIntervalMs, () => this.#abortRequestsToGoneNodes());
    }
    const watch = this.#watches.get(nodeId) ?? {
      repeatable: sharedController(),
      unrepeatable: sharedController(),
      lastAliveMs: this.#node.runtime.clock.monotonicMs(),
    };
    this.#watches.set(nodeId, watch);
    return watch;
  }

  #abortRequestsToGoneNodes(): void {
    const nowMs = this.#node.runtime.clock.monotonicMs();
    for (const [nodeId, watch] of this.#watches) {
      if (this.#mayRun(nodeId)) {
        watch.lastAliveMs = nowMs;
        continue;
      }
      watch.repeatable.abort();
      watch.repeatable = sharedController();
      if (nowMs - watch.lastAliveMs >= unrepeatableGraceMs) {
        this.#watches.delete(nodeId);
        watch.unrepeatable.abort();
      }
    }
  }

  /** Call this when another node has committed a write of a client of this one. */
  recordWrite(name: string, nodeId: string, position: Position): void {
    const last = this.#lastWrites.get(name);
    // Answers can overtake each other.
    const isOlder = last?.position.term === position.term && last.position.txId > position.txId;
    this.#lastWrites.delete(name);
    this.#lastWrites.set(name, isOlder ? last : { position, shownBy: nodeId });
    if (this.#lastWrites.size > maxRememberedWrites) {
      this.#lastWrites.delete(this.#lastWrites.keys().next().value as string);
    }
  }

  /**
   * Lets clients read their own writes on another node than the one that took them, such as a copy that has just arrived here.
   * @param wait waits on the node that is about to read
   */
  async awaitLastWrite(
    name: string,
    nodeId: string,
    wait: (position: Position, timeoutMs: number) => Promise<unknown>,
  ): Promise<void> {
    const last = this.#lastWrites.get(name);
    if (last === undefined || last.shownBy === nodeId) {
      return;
    }
    try {
      await wait(last.position, ownWriteWaitMs);
    } catch (error) {
      if (!['WAIT_TIMEOUT', 'DIVERGED'].includes(asQuorateError(error).code)) {
        throw error;
      }
    }
    last.shownBy = nodeId;
  }

  [Symbol.dispose](): void {
    this.#schedule?.[Symbol.dispose]();
  }
}

/** A controller to whose signal any number of requests may listen. */
function sharedController(): AbortController {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

function maySucceedLater(
  placement: Placement,
  name: string,
  { idempotency, needsPrimary = false, signal }: RoutedRequest<unknown>,
  { member, error }: Failure,
): boolean {
  // The copy on this node has made its own attempts. Another one helps only if the request can go elsewhere.
  const canGoElsewhere =
    member !== undefined ||
    (needsPrimary && placement.cluster.groupOf(name) !== undefined) ||
    placement.remoteMembers(name) !== undefined;
  // Unless the client has cancelled a read, its node has stopped or is gone.
  const wasInterrupted = idempotency === 'no-effect' && error.code === 'CANCELLED';
  return canGoElsewhere && !signal?.aborted && (wasInterrupted || endsWithChangeOfGroup(error));
}

/** Whether the next attempt goes to the same member, because it is the recorded primary and may be about to lead. */
function isAskedAgain(placement: Placement, name: string, { member, error }: Failure, waitedMs: number): boolean {
  const isPrimary = member?.nodeId === placement.cluster.groupOf(name)?.primary;
  return isPrimary && error.code !== 'UNAVAILABLE' && waitedMs < primaryOnlyMs;
}

/** Whether another member, or the same one a moment later, may answer. */
function endsWithChangeOfGroup(error: QuorateError): boolean {
  return isNotPrimary(error) || endsWithFailover(error) || errorsOfOneMember.has(error.code);
}

/** The client has not chosen the node that refused, so an error such as "this is a replica" would not help it. */
function noAnswerError(name: string, cause: QuorateError): QuorateError {
  if (cause.code === 'TOO_STALE') {
    return cause;
  }
  return new QuorateError('UNAVAILABLE', `no node with database ${name} has answered in time: ${cause.message}`, {
    cause,
    hint: 'See which nodes are missing with: quorate status',
  });
}
