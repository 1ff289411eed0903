/** Opens the coordinator, and wraps it with argument checks, a limit on concurrent calls, and metrics. */
import { openObjectStore, type RequestMeter, readKeyFile } from '../backup/interface.ts';
import { asQuorateError, type ErrorCode, QuorateError } from '../errors/interface.ts';
import { durationBounds, Histogram, type HistogramCounts, type Runtime } from '../runtime/interface.ts';
import { channelSecurity } from '../tls/interface.ts';
import { BucketCoordinator } from './bucket/bucket-coordinator.ts';
import {
  type CommitAnswer,
  type Coordinator,
  type CoordinatorChange,
  type CoordinatorCondition,
  type CoordinatorEntry,
  type CoordinatorListing,
  type CoordinatorSettings,
  checkCommit,
  checkKey,
  checkListingSize,
  type MirrorListener,
  type MirrorUpdate,
  maxCoordinatorWatches,
  maxPendingCalls,
} from './coordinator.ts';
import { EtcdCoordinator } from './etcd-coordinator.ts';
import { type EtcdAddress, etcdAddresses } from './etcd-session.ts';
import { LocalCoordinator } from './local-coordinator.ts';

/**
 * Opens the configured coordinator; undefined for `none`. An unreachable etcd is not an error here: its calls fail with
 * COORDINATOR_UNAVAILABLE.
 * @param managed etcd of this cluster, which knows its members; instead of `etcd-endpoints`
 * @throws QuorateError INVALID_ARGUMENT, TLS_FAILED, IO_ERROR, COORDINATOR_UNAVAILABLE, FORMAT_VERSION
 */
export async function openCoordinator(
  settings: CoordinatorSettings,
  runtime: Runtime,
  managed?: { readonly addresses: readonly EtcdAddress[] },
): Promise<CoordinatorClient | undefined> {
  const { coordinatorTimeoutMs: timeoutMs } = settings;
  switch (settings.coordinator) {
    case 'none':
      return undefined;
    case 'local': {
      const directory = requireOption(settings.coordinatorDir, 'local', 'coordinator-dir');
      return new CoordinatorClient(await LocalCoordinator.open({ directory, timeoutMs }, runtime), runtime);
    }
    case 'bucket':
      return await openBucketCoordinator(settings, runtime);
    // `managed` is an etcd that the nodes run themselves; `etcd` is one that somebody else operates.
    case 'managed':
    case 'etcd':
      return new CoordinatorClient(openEtcd(settings, runtime, managed), runtime);
  }
}

/** The place of the coordinator `bucket`. @throws QuorateError INVALID_ARGUMENT */
export function bucketUrlOf({ backupTo }: Pick<CoordinatorSettings, 'backupTo'>): string {
  return requireOption(backupTo?.split(',')[0]?.trim(), 'bucket', 'backup-to');
}

/** Opens the coordinator `bucket`. It has connections of its own, so that uploads never delay a lease. @throws as `BucketCoordinator.open` */
export async function openBucketCoordinator(
  settings: CoordinatorSettings,
  runtime: Runtime,
  meter?: RequestMeter,
): Promise<CoordinatorClient> {
  const { backupKeyFile, coordinatorTimeoutMs, allowPlainText } = settings;
  const seal = { key: backupKeyFile === undefined ? undefined : readKeyFile(backupKeyFile) };
  const store = await openObjectStore(bucketUrlOf(settings), runtime, {
    meter,
    isProbed: true,
    writesOnce: true,
    allowPlainText,
  });
  const timeoutMs = Math.max(coordinatorTimeoutMs, minBucketTimeoutMs);
  return new CoordinatorClient(await BucketCoordinator.open({ store, seal, timeoutMs }, runtime), runtime);
}

/** A commit in a bucket takes several round trips after a lost race or a lost answer. In milliseconds. */
const minBucketTimeoutMs = 5_000;

function openEtcd(
  settings: CoordinatorSettings,
  runtime: Runtime,
  managed: { readonly addresses: readonly EtcdAddress[] } | undefined,
): EtcdCoordinator {
  const { coordinatorTimeoutMs: timeoutMs, etcdUsername: username, etcdPassword: password } = settings;
  const configuredAddresses = managed === undefined ? etcdAddresses(settings) : undefined;
  const addresses = () => configuredAddresses ?? managed?.addresses ?? [];
  for (const { host, security } of addresses()) {
    // Reports missing or invalid TLS files at once. Connections read them again.
    channelSecurity(host, security);
  }
  const prefix = requireOption(settings.etcdPrefix, 'etcd', 'etcd-prefix');
  return new EtcdCoordinator({ addresses, timeoutMs, username, password, prefix }, runtime);
}

function requireOption(value: string | undefined, coordinator: string, option: string): string {
  if (value === undefined || value === '') {
    throw new QuorateError('INVALID_ARGUMENT', `--coordinator ${coordinator} needs --${option}`);
  }
  return value;
}

/** `lease` is the name of `renew` in metrics. */
const calls = ['get', 'list', 'commit', 'lease'] as const;

type CallName = (typeof calls)[number];

interface CallStats {
  readonly seconds: Histogram;
  readonly errors: Map<ErrorCode, number>;
}

/** Statistics of the calls to a coordinator, and of its mirrors (watches on a key prefix), for metrics. */
export interface CoordinatorUsage {
  readonly calls: readonly {
    readonly name: CallName;
    /** Duration of completed calls in seconds, including failed ones. */
    readonly seconds: HistogramCounts;
    /** Number of failed calls by error code. */
    readonly errors: readonly (readonly [ErrorCode, number])[];
  }[];
  /** Running calls. */
  readonly pendingCalls: number;
  readonly pendingCallsLimit: number;
  readonly watches: number;
  readonly watchesLimit: number;
  /** Number of updates from mirrors. */
  readonly mirrorUpdates: number;
}

/** Wraps a coordinator for a node: validates the arguments of calls, limits how many are pending, and records their metrics. */
export class CoordinatorClient implements Coordinator {
  readonly #coordinator: Coordinator;
  readonly #runtime: Runtime;
  readonly #statsByCall: ReadonlyMap<CallName, CallStats> = new Map(
    calls.map((name) => [name, { seconds: new Histogram(durationBounds), errors: new Map() }]),
  );
  #pendingCalls = 0;
  readonly #watches = new Set<Disposable>();
  #mirrorUpdates = 0;
  #isClosed = false;
  /** Why the coordinator has not answered the last call; undefined if it has. */
  lastFailure: QuorateError | undefined;

  constructor(coordinator: Coordinator, runtime: Runtime) {
    this.#coordinator = coordinator;
    this.#runtime = runtime;
  }

  usage(): CoordinatorUsage {
    return {
      calls: [...this.#statsByCall].map(([name, { seconds, errors }]) => ({
        name,
        seconds: seconds.read(),
        errors: [...errors],
      })),
      pendingCalls: this.#pendingCalls,
      pendingCallsLimit: maxPendingCalls,
      watches: this.#watches.size,
      watchesLimit: maxCoordinatorWatches,
      mirrorUpdates: this.#mirrorUpdates,
    };
  }

  get(key: string): Promise<CoordinatorEntry | undefined> {
    return this.#measureAndLimit('get', async () => {
      checkKey(key);
      return await this.#coordinator.get(key);
    });
  }

  list(prefix: string): Promise<CoordinatorListing> {
    return this.#measureAndLimit('list', async () => {
      const view = await this.#coordinator.list(prefix);
      checkListingSize(prefix, view.entries);
      return view;
    });
  }

  keys(prefix: string): Promise<string[]> {
    return this.#measureAndLimit('list', () => this.#coordinator.keys(prefix));
  }

  commit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer> {
    return this.#measureAndLimit('commit', async () => {
      checkCommit(conditions, changes);
      return await this.#coordinator.commit(conditions, changes);
    });
  }

  renew(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer> {
    return this.#measure('lease', async () => {
      this.#requireOpen();
      checkCommit(conditions, changes);
      return await this.#coordinator.renew(conditions, changes);
    });
  }

  mirror(prefix: string, listener: MirrorListener): Disposable {
    if (this.#watches.size >= maxCoordinatorWatches) {
      throw new QuorateError('OVERLOADED', `limit of ${maxCoordinatorWatches} watches on the coordinator reached`, {
        details: { limit: maxCoordinatorWatches },
      });
    }
    const update = (change: MirrorUpdate) => {
      this.#mirrorUpdates += 1;
      try {
        listener.update(change);
      } catch (error) {
        this.#runtime.logger.error({ err: error, prefix }, 'the handler of a coordinator watch failed');
      }
    };
    const watch = this.#coordinator.mirror(prefix, { wantsKey: (key) => listener.wantsKey(key), update });
    this.#watches.add(watch);
    return {
      [Symbol.dispose]: () => {
        this.#watches.delete(watch);
        watch[Symbol.dispose]();
      },
    };
  }

  #measureAndLimit<Result>(name: CallName, call: () => Promise<Result>): Promise<Result> {
    return this.#measure(name, () => this.#runWithinPendingLimit(call));
  }

  async #measure<Result>(name: CallName, call: () => Promise<Result>): Promise<Result> {
    const { seconds, errors } = this.#statsByCall.get(name) as CallStats;
    const { clock } = this.#runtime;
    const sinceMs = clock.monotonicMs();
    try {
      const result = await call();
      this.lastFailure = undefined;
      return result;
    } catch (error) {
      const failure = asQuorateError(error);
      const { code } = failure;
      this.lastFailure = code === 'COORDINATOR_UNAVAILABLE' ? failure : this.lastFailure;
      errors.set(code, (errors.get(code) ?? 0) + 1);
      throw error;
    } finally {
      seconds.observe((clock.monotonicMs() - sinceMs) / 1_000);
    }
  }

  #requireOpen(): void {
    if (this.#isClosed) {
      throw new QuorateError('CANCELLED', 'the coordinator is closed');
    }
  }

  /** @throws QuorateError OVERLOADED; CANCELLED after it was closed; errors of the call */
  async #runWithinPendingLimit<Result>(call: () => Promise<Result>): Promise<Result> {
    this.#requireOpen();
    if (this.#pendingCalls >= maxPendingCalls) {
      throw new QuorateError('OVERLOADED', `limit of ${maxPendingCalls} concurrent calls to the coordinator reached`, {
        details: { limit: maxPendingCalls },
      });
    }
    this.#pendingCalls += 1;
    try {
      return await call();
    } finally {
      this.#pendingCalls -= 1;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    for (const watch of this.#watches) {
      watch[Symbol.dispose]();
    }
    await this.#coordinator[Symbol.asyncDispose]();
  }
}
