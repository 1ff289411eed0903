import {
  type ChangedTransaction,
  type ChangeOptions,
  checkOptions,
  consistencyLevel,
  flag,
  iterateChanges,
  type OptionRules,
  object,
  oneOf,
  type QuorateDatabase,
  type Row,
  text,
  texts,
} from '../api/interface.ts';
import { followingOptions, limitValues } from '../config/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { createNodeRuntime, type Runtime } from '../runtime/interface.ts';
import { Discovery } from './discovery.ts';
import { Executor } from './executor.ts';
import { RemoteFeed } from './remote-feed.ts';
import { Operations } from './retries.ts';
import { Session } from './session.ts';
import { SharedNodes } from './shared-nodes.ts';
import type { ClientLimits, ClientStatus, ConnectOptions, ReadPreference, Topology } from './types.ts';
import { wrongAddress } from './unreachable.ts';

export const connectOptions: OptionRules<ConnectOptions> = {
  nodes: texts,
  database: text,
  token: text,
  user: text,
  password: text,
  zone: text,
  ca: text,
  idempotent: flag,
  consistency: consistencyLevel,
  limits: object,
  logger: object,
  readPreference: oneOf('primary', 'nearest', 'round-robin', 'least-lag'),
};

interface ClientParts {
  readonly discovery: Discovery;
  readonly operations: Operations;
  readonly executor: Executor;
  readonly limits: ClientLimits;
  readonly runtime: Runtime;
  readonly readPreference: ReadPreference;
}

/**
 * A client of one database on several nodes. Writes go to the current primary; reads go to a node that satisfies the requested
 * consistency. Of a multi-primary database, it uses the nearest member. The client is itself a session.
 */
export class FollowingClient extends Session implements QuorateDatabase {
  readonly #parts: ClientParts;
  readonly #feeds = new Set<RemoteFeed>();

  constructor(parts: ClientParts) {
    super(parts.executor);
    this.#parts = parts;
  }

  /** Starts another session, optionally continuing from the token of a session in another process. */
  session(token?: string): Session {
    return new Session(this.#parts.executor, token);
  }

  /**
   * Returns the committed transactions with their changed rows, in order and as they happen. Continues on another node after a
   * failure, and waits as long as no node answers. See `QuorateDatabase`.
   */
  changes<R extends object = Row>(options: ChangeOptions = {}): AsyncIterable<ChangedTransaction<R>> {
    const open = () => {
      // A stream from a former primary is only silent, so the polls must go on.
      const unsubscribe = this.#parts.discovery.subscribe(() => {});
      const onClose = (closed: RemoteFeed) => {
        unsubscribe();
        this.#feeds.delete(closed);
      };
      const feed = new RemoteFeed({ ...this.#parts, wanted: options, onClose });
      this.#feeds.add(feed);
      return feed;
    };
    return iterateChanges<R>(open, options);
  }

  /** The nodes as last reported. An idle client polls no node; reading this makes it ask them again. */
  get topology(): Topology {
    this.#parts.discovery.use();
    return this.#parts.discovery.topology;
  }

  /** Calls `listener` when the primary, the term or the set of nodes changes. Returns a function that unsubscribes. */
  onTopologyChange(listener: (topology: Topology) => void): () => void {
    return this.#parts.discovery.subscribe(listener);
  }

  /** Cannot be called; see `EarlierMethods`. */
  status(...embedded: never): never;
  status(): ClientStatus;
  status(): ClientStatus {
    const { discovery, operations } = this.#parts;
    return { topology: this.topology, ...operations.counts, nodes: discovery.links.map((link) => link.use()) };
  }

  /**
   * Closes the connections that no other client uses. Change streams end; pending calls fail with CANCELLED, unanswered writes with
   * COMMIT_IN_DOUBT.
   */
  async close(): Promise<void> {
    await Promise.all([...this.#feeds].map((feed) => feed[Symbol.asyncDispose]()));
    this.#parts.operations.close();
    this.#parts.discovery.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/**
 * Connects to a database and discovers all of its nodes from any of their addresses.
 * @throws QuorateError UNAVAILABLE if no node answers within `timeoutMs`; at once PROTOCOL_ERROR or TLS_FAILED if the addresses
 * are not those of nodes; UNAUTHENTICATED, PERMISSION_DENIED, DATABASE_NOT_FOUND, INVALID_ARGUMENT
 */
export async function connect(options: ConnectOptions): Promise<FollowingClient> {
  checkOptions(options, connectOptions, ['nodes', 'database']);
  return await connectWith(clientBasisOf(options), options);
}

/** What the clients of several databases have in common. It keeps their logins, also while none of them is open. */
export interface ClientBasis {
  readonly runtime: Runtime;
  readonly limits: ClientLimits;
  readonly shared: SharedNodes;
}

/** @throws QuorateError INVALID_ARGUMENT */
export function clientBasisOf(options: Omit<ConnectOptions, 'database'>): ClientBasis {
  const limits = limitValues(followingOptions, options.limits ?? {});
  return { runtime: createNodeRuntime(options.logger), limits, shared: SharedNodes.of(options, limits) };
}

/** @throws as `connect` does */
export async function connectWith(
  { runtime, limits, shared }: ClientBasis,
  options: ConnectOptions,
): Promise<FollowingClient> {
  const { nodes, database, ca, zone } = options;
  const { readPreference = 'nearest', consistency = 'session', idempotent = true } = options;
  const readsFromPrimary = readPreference === 'primary';
  const discovery = new Discovery({ nodes, database, shared, limits, ca, runtime, zone, readsFromPrimary });
  await firstAnswer(discovery, runtime, limits.timeoutMs);
  discovery.start();
  const { canLogIn } = shared.credentials;
  const operations = new Operations({ discovery, limits, runtime, zone, canLogIn });
  const hasDefaultTimeouts = (options.limits?.timeoutMs ?? options.limits?.attemptTimeoutMs) === undefined;
  const executor = new Executor({
    operations,
    limits,
    runtime,
    readPreference,
    consistency,
    idempotent,
    hasDefaultTimeouts,
  });
  return new FollowingClient({ discovery, operations, executor, limits, runtime, readPreference });
}

async function firstAnswer(discovery: Discovery, { clock, timers }: Runtime, timeoutMs: number): Promise<void> {
  const pauseMs = 100;
  const untilMs = clock.monotonicMs() + timeoutMs;
  const answered = Promise.withResolvers<void>();
  const unsubscribe = discovery.subscribe(() => answered.resolve());
  try {
    for (;;) {
      await Promise.race([discovery.refresh(), answered.promise]);
      if (discovery.topology.members.length > 0) {
        return;
      }
      const last = asQuorateError(discovery.lastError ?? new QuorateError('UNAVAILABLE', 'no node answers'));
      const error = wrongAddress(last) ?? last;
      if (!error.retryable || clock.monotonicMs() + pauseMs > untilMs) {
        throw error;
      }
      await timers.sleep(pauseMs);
    }
  } catch (error) {
    discovery.close();
    throw error;
  } finally {
    unsubscribe();
  }
}
