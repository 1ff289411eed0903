import type { ReplicationLimits } from '../../config/interface.ts';
import type { Database } from '../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import { hasContact } from '../../replication/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { type CopyProgress, maxUnstored } from '../../sqlite/interface.ts';
import { WokenTask } from '../multi-primary/woken-task.ts';
import type { OtherDatabase } from '../node-services.ts';

/** Minimum time between two rounds, in milliseconds: each has a fixed cost. */
const pauseMs = 10;

/** How often to look whether the source was opened again, in milliseconds. */
const checkIntervalMs = 5_000;

interface PublicationLinkOptions {
  readonly database: Pick<Database, 'merging' | 'name'>;
  readonly sourceName: string;
  /** If the database collects several sources: what it calls this one. */
  readonly collected?: string | undefined;
  /** The source on this node. */
  readonly source: () => Pick<OtherDatabase, 'opened' | 'replicatorStatus'> | undefined;
  readonly runtime: Runtime;
  readonly limits: Pick<ReplicationLimits, 'backoffInitialMs' | 'backoffMaxMs' | 'refusedRetryMs'>;
}

export interface PublicationState {
  /** Name of the source. */
  readonly source: string;
  /** Transaction of the source up to which the publication has its rows. */
  readonly takenTxId: number;
  /** Later transactions of the source. */
  readonly lagTransactions: number;
  /** Only while it copies or compares its rows. */
  readonly progress: CopyProgress | undefined;
  /** Why it cannot follow its source. */
  readonly error: QuorateError | undefined;
  /** Lets it continue at once after its definition was changed. */
  readonly retry: () => void;
  /** Only for a database that collects several sources. */
  readonly sources?: readonly PublicationState[];
}

/** Keeps a publication up to date with its source, a database on the same node. */
export class PublicationLink implements AsyncDisposable {
  readonly #options: PublicationLinkOptions;
  readonly #pullTask: WokenTask;
  readonly #checkTask: WokenTask;
  #subscription: { readonly source: Database; readonly unsubscribe: () => void } | undefined;
  #takenTxId = 0;
  #progress: CopyProgress | undefined;

  constructor(options: PublicationLinkOptions) {
    const { runtime, limits } = options;
    this.#options = options;
    this.#pullTask = new WokenTask({ runtime, pauseMs, ...limits, run: () => this.#pull() });
    this.#checkTask = new WokenTask({ runtime, pauseMs: checkIntervalMs, ...limits, run: async () => this.#check() });
    this.#pullTask.wake();
    this.#checkTask.wake();
  }

  get state(): PublicationState {
    const takenTxId = this.#takenTxId;
    const progress = this.#progress;
    const error = this.#pullTask.error ?? this.#upstreamError;
    const { sourceName: source } = this.#options;
    const lagTransactions = Math.max(0, (this.#options.source()?.opened?.shownPosition().txId ?? 0) - takenTxId);
    return { source, takenTxId, lagTransactions, progress, error, retry: () => this.#pullTask.retry() };
  }

  /** Why one of several sources is outdated. */
  get #upstreamError(): QuorateError | undefined {
    const { collected, sourceName, source } = this.#options;
    const status = collected === undefined ? undefined : source()?.replicatorStatus;
    const { lastError } = status ?? {};
    return status === undefined || lastError === undefined || hasContact(status)
      ? undefined
      : new QuorateError(lastError.code, `${sourceName} receives no changes: ${lastError.message}`, {
          hint: lastError.hint,
        });
  }

  /** Name of this reader of the source's log. */
  get #readerName(): string {
    return `publication ${this.#options.database.name}`;
  }

  #check(): void {
    this.#checkTask.wake();
    const source = this.#options.source()?.opened;
    if (source !== this.#subscription?.source || source?.shownPosition().txId !== this.#takenTxId) {
      this.#pullTask.wake();
    }
  }

  async #pull(): Promise<void> {
    const { database, sourceName, collected } = this.#options;
    const source = this.#options.source()?.opened;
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
    if (collected !== undefined && source.databaseId === undefined) {
      // Its replica has no content yet.
      return;
    }
    const { hub, progress } = await database.merging
      .take(source, {
        isPublished: true,
        isPart: true,
        source: collected === undefined ? undefined : { name: collected },
      })
      .catch((error: unknown) => {
        throw isQuorateError(error) && error.code === 'INVALID_ARGUMENT' && collected === undefined
          ? this.#outdatedDefinition(error)
          : error;
      });
    this.#progress = progress;
    this.#takenTxId = hub.txId;
    if (progress !== undefined) {
      this.#pullTask.wake();
    }
    // After a restart, the next round reads the log of the source from there.
    source.source.keep(this.#readerName, Math.max(source.source.firstTxId(), hub.txId - maxUnstored));
  }

  /** The schema of the source no longer fits the definition. */
  #outdatedDefinition(cause: QuorateError): QuorateError {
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
      const unsubscribers = source && [source.source.subscribe(wake, false), source.sink.subscribe(wake)];
      const unsubscribe = () => {
        for (const end of unsubscribers ?? []) {
          end();
        }
        source?.source.keep(this.#readerName, undefined);
      };
      this.#subscription = source && { source, unsubscribe };
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.#pullTask, this.#checkTask].map((task) => task[Symbol.asyncDispose]()));
    this.#subscribeTo(undefined);
  }
}

/** The state of a database that collects several sources, by that of each. */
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
