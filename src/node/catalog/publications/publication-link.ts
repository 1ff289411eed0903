/** The background task that copies the changes of a source into a publication or a collection. */

import type { ReplicationLimits } from '../../../config/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { type CopyProgress, maxUnstoredTransactions } from '../../../sqlite/interface.ts';
import { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { CoalescingTask } from '../../basics/tasks/coalescing-task.ts';
import type { OtherDatabase } from '../services/node-services.ts';

/** Minimum time between two pulls, in milliseconds. Each has a fixed cost, which the pause spreads over more rows. */
const pauseMs = 10;

/** Interval of the check whether the source was reopened, in milliseconds. */
const checkIntervalMs = 5_000;

interface PublicationLinkOptions {
  readonly database: Pick<Database, 'merging' | 'name'>;
  readonly sourceName: string;
  /** If the database collects several sources: what it calls this one. */
  readonly nameInCollection?: string | undefined;
  /** The source on this node. */
  readonly source: () => Pick<OtherDatabase, 'openDatabase' | 'replicatorStatus'> | undefined;
  readonly runtime: Runtime;
  readonly limits: Pick<ReplicationLimits, 'backoffInitialMs' | 'backoffMaxMs' | 'refusedRetryMs'>;
}

export interface PublicationState {
  /** Name of the source. */
  readonly source: string;
  /** Transaction of the source up to which the publication has its rows. */
  readonly takenTxId: number;
  /** Number of transactions of the source after `takenTxId`. */
  readonly lagTransactions: number;
  /** Set only while the publication copies or compares its rows. */
  readonly progress: CopyProgress | undefined;
  /** Why the publication cannot follow its source. */
  readonly error: QuorateError | undefined;
  /** Retries without waiting for the backoff. Call this after the definition was changed. */
  readonly retry: () => void;
  /** The state of each source. Set only for a collection. */
  readonly sources?: readonly PublicationState[];
}

/**
 * Keeps a publication up to date: whenever its source, a database on the same node, changes, it pulls the changed rows
 * (`Merging.pullChanges`). A collection has one link for each source.
 */
export class PublicationLink implements AsyncDisposable {
  readonly #options: PublicationLinkOptions;
  readonly #pullTask: CoalescingTask;
  readonly #checkTask: CoalescingTask;
  #subscription: { readonly source: Database; readonly unsubscribe: () => void } | undefined;
  #pulledTxId = 0;
  #progress: CopyProgress | undefined;

  constructor(options: PublicationLinkOptions) {
    const { runtime, limits } = options;
    this.#options = options;
    this.#pullTask = new CoalescingTask({ runtime, minIntervalMs: pauseMs, ...limits, run: () => this.#pull() });
    this.#checkTask = new CoalescingTask({
      runtime,
      minIntervalMs: checkIntervalMs,
      ...limits,
      run: async () => this.#wakeIfBehind(),
    });
    this.#pullTask.wake();
    this.#checkTask.wake();
  }

  get state(): PublicationState {
    const takenTxId = this.#pulledTxId;
    const progress = this.#progress;
    const error = this.#pullTask.error ?? this.#upstreamError ?? this.#detachedSourceError;
    const { sourceName: source } = this.#options;
    const lagTransactions = Math.max(
      0,
      (this.#options.source()?.openDatabase?.visiblePosition().txId ?? 0) - takenTxId,
    );
    return { source, takenTxId, lagTransactions, progress, error, retry: () => this.#pullTask.retryNow() };
  }

  get #detachedSourceError(): QuorateError | undefined {
    const { nameInCollection, sourceName, source } = this.#options;
    const { openDatabase, replicatorStatus } = source() ?? {};
    const { isDetached } = new DatabaseSpecification({ name: sourceName, settings: openDatabase?.settings });
    const hint = `If this node has left its group: quorate group join ${sourceName}`;
    // Such a source still has its rows, so it is no obstacle to the first copy of a publication.
    const isCopying = nameInCollection === undefined && (this.#pulledTxId === 0 || this.#progress !== undefined);
    return isDetached && replicatorStatus === undefined && !isCopying
      ? new QuorateError('UNAVAILABLE', `${sourceName} receives no changes on this node`, { hint })
      : undefined;
  }

  /** For a source of a collection: why its replica receives no changes. */
  get #upstreamError(): QuorateError | undefined {
    const { nameInCollection, sourceName, source } = this.#options;
    const status = nameInCollection === undefined ? undefined : source()?.replicatorStatus;
    const { lastError } = status ?? {};
    return status === undefined || lastError === undefined || isInContactWithUpstream(status)
      ? undefined
      : new QuorateError(lastError.code, `${sourceName} receives no changes: ${lastError.message}`, {
          hint: lastError.hint,
        });
  }

  /** The name under which this link keeps the source's log from being pruned. */
  get #retentionName(): string {
    return `publication ${this.#options.database.name}`;
  }

  #wakeIfBehind(): void {
    this.#checkTask.wake();
    const source = this.#options.source()?.openDatabase;
    if (source !== this.#subscription?.source || source?.visiblePosition().txId !== this.#pulledTxId) {
      this.#pullTask.wake();
    }
  }

  async #pull(): Promise<void> {
    const { database, sourceName, nameInCollection } = this.#options;
    const source = this.#options.source()?.openDatabase;
    this.#subscribeTo(source);
    if (source === undefined) {
      throw new QuorateError(
        'UNAVAILABLE',
        `${sourceName}, the source of this publication, is not open on this server`,
        {
          hint: `Check: quorate status ${sourceName}. To make ${database.name} an ordinary database: quorate multi leave ${database.name}`,
        },
      );
    }
    if (nameInCollection !== undefined && (source.databaseId === undefined || source.gauges.isIncomplete)) {
      // The replica of this source has no content yet, or only a part of it.
      return;
    }
    // `hub` is the position of the source up to which this database has its rows afterwards.
    const { hub, progress } = await database.merging
      .pullChanges(source, {
        isPublicationOrCollection: true,
        // A long copy returns after each portion with its `progress`, and the next pull continues it.
        yieldsDuringCopy: true,
        source: nameInCollection === undefined ? undefined : { name: nameInCollection },
      })
      .catch((error: unknown) => {
        throw isQuorateError(error) && error.code === 'INVALID_ARGUMENT' && nameInCollection === undefined
          ? this.#outdatedDefinitionError(error)
          : error;
      });
    this.#progress = progress;
    this.#pulledTxId = hub.txId;
    if (progress !== undefined) {
      this.#pullTask.wake();
    }
    // Keeps the source's log from being pruned. The stored position can be up to `maxUnstoredTransactions` transactions behind, and a pull
    // after a restart reads the log from there.
    source.source.keep(this.#retentionName, Math.max(source.source.firstTxId(), hub.txId - maxUnstoredTransactions));
  }

  /** The error for a source whose schema no longer fits the definition of the publication. */
  #outdatedDefinitionError(cause: QuorateError): QuorateError {
    const { database, sourceName } = this.#options;
    const name = database.name.replace(`${sourceName}-`, '');
    const hint = `The schema of ${sourceName} has changed. Define the publication again: quorate publication change ${sourceName} ${name} --table …`;
    return new QuorateError('INVALID_ARGUMENT', cause.message, { hint, cause });
  }

  #subscribeTo(source: Database | undefined): void {
    if (this.#subscription?.source !== source) {
      this.#subscription?.unsubscribe();
      const wake = () => this.#pullTask.wake();
      // A primary reports its commits, and a replica what it has applied.
      const unsubscribers = source && [
        source.source.subscribe(wake, { readsAtOnce: false }),
        source.sink.subscribe(wake),
      ];
      const unsubscribe = () => {
        for (const end of unsubscribers ?? []) {
          end();
        }
        source?.source.keep(this.#retentionName, undefined);
      };
      this.#subscription = source && { source, unsubscribe };
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.#pullTask, this.#checkTask].map((task) => task[Symbol.asyncDispose]()));
    this.#subscribeTo(undefined);
  }
}

/** Combines the states of a collection's sources into one. */
export function collectionState(sources: readonly PublicationState[]): PublicationState {
  return {
    source: sources.map(({ source }) => source).join(', '),
    takenTxId: Math.min(...sources.map(({ takenTxId }) => takenTxId)),
    lagTransactions: Math.max(...sources.map(({ lagTransactions }) => lagTransactions)),
    progress: sources.find(({ progress }) => progress !== undefined)?.progress,
    error: sources.find(({ error }) => error !== undefined)?.error,
    retry: () => {
      for (const source of sources) {
        source.retry();
      }
    },
    sources,
  };
}
