import type { ChangeFeed, ChangeOptions } from '../api/interface.ts';
import { asQuorateError, errorCodes, isQuorateError, QuorateError } from '../errors/interface.ts';
import { type Backoff, createBackoff, type Runtime } from '../runtime/interface.ts';
import type { ChangeConnection } from './change-connection.ts';
import type { Discovery } from './discovery.ts';
import type { NodeLink } from './node-link.ts';
import type { Operations } from './retries.ts';
import type { ClientLimits, ReadPreference } from './types.ts';

export interface RemoteFeedOptions {
  readonly wanted: ChangeOptions;
  readonly operations: Operations;
  readonly discovery: Pick<Discovery, 'candidates'>;
  readonly readPreference: ReadPreference;
  readonly limits: ClientLimits;
  readonly runtime: Runtime;
  readonly onClose: (feed: RemoteFeed) => void;
}

/** A change stream from the nodes of a database: continues on another node, or when one is available again. */
export class RemoteFeed implements ChangeFeed {
  readonly #options: RemoteFeedOptions;
  readonly #ended = Promise.withResolvers<undefined>();
  readonly #backoff: Backoff;
  #connection: ChangeConnection | undefined;
  /** Whether the connection has only reported its start. */
  #isNew = false;
  #closing: Promise<void> | undefined;
  /** The database of the first connection. Another member of a multi-primary database has other positions. */
  #databaseId: string | undefined;

  constructor(options: RemoteFeedOptions) {
    this.#options = options;
    const { limits, runtime } = options;
    this.#backoff = createBackoff(runtime.random, limits.backoffInitialMs, limits.backoffMaxMs);
  }

  async next(after: string | undefined): Promise<readonly string[]> {
    for (;;) {
      this.#connection ??= await Promise.race([this.#connect(after), this.#ended.promise]);
      if (this.#connection === undefined || this.#closing !== undefined) {
        return [];
      }
      try {
        const messages = await this.#connection.next();
        if (!this.#isNew) {
          this.#backoff.reset();
        }
        this.#isNew = false;
        return messages;
      } catch (error) {
        this.#connection = undefined;
        await this.#pause(asQuorateError(error));
      }
    }
  }

  /** @throws QuorateError if another connection cannot help */
  async #pause(error: QuorateError): Promise<void> {
    if (errorCodes[error.code].retry === undefined && error.code !== 'UNAUTHENTICATED') {
      throw error;
    }
    const { logger, timers } = this.#options.runtime;
    logger.info({ error: error.message }, 'a change stream was interrupted');
    await Promise.race([timers.sleep(this.#backoff.nextDelayMs()), this.#ended.promise]);
  }

  /** Waits for a node as long as it takes. @throws QuorateError if waiting does not help */
  async #connect(after: string | undefined): Promise<ChangeConnection | undefined> {
    const query = queryOf(this.#options.wanted, after);
    while (this.#closing === undefined) {
      try {
        const connection = await this.#open(query);
        this.#isNew = true;
        if (this.#closing !== undefined) {
          await connection.end(false);
        }
        return connection;
      } catch (thrown) {
        const error = asQuorateError(thrown);
        // CANCELLED: the client was closed.
        if (!error.retryable || error.code === 'CANCELLED') {
          throw error;
        }
        await this.#pause(error);
      }
    }
    return undefined;
  }

  /** Opens the stream on any node whose log reaches back far enough. */
  async #open(query: URLSearchParams): Promise<ChangeConnection> {
    const { operations, discovery, readPreference } = this.#options;
    const expired = new Set<NodeLink>();
    const attempt = async (link: NodeLink, timeoutMs: number) => {
      try {
        const connection = await link.changes(query, timeoutMs);
        this.#databaseId ??= link.databaseId;
        return connection;
      } catch (error) {
        if (isQuorateError(error) && error.code === 'CHANGES_EXPIRED') {
          expired.add(link);
          if (discovery.candidates(this.#databaseId).every((candidate) => expired.has(candidate.link))) {
            return error;
          }
        }
        throw error;
      }
    };
    const opened = await operations.onAny(attempt, readPreference, undefined, this.#databaseId);
    if (opened instanceof QuorateError) {
      throw opened;
    }
    return opened;
  }

  processed(token: string): void {
    if (this.#options.wanted.consumer !== undefined) {
      this.#connection?.processed(token);
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    const { onClose, wanted } = this.#options;
    onClose(this);
    this.#ended.resolve(undefined);
    await this.#connection?.end(wanted.consumer !== undefined);
  }
}

function queryOf(
  { tables, where, rows, ignoreDrops, consumer, ...wanted }: ChangeOptions,
  last: string | undefined,
): URLSearchParams {
  const after = last ?? wanted.after;
  const parameters = {
    after,
    tables: tables?.join(','),
    where: typeof where === 'object' ? JSON.stringify(where) : where,
    rows: rows === true ? 'true' : undefined,
    ignoreDrops: ignoreDrops?.toString(),
    consumer,
  };
  const given = Object.entries(parameters).filter((entry): entry is [string, string] => entry[1] !== undefined);
  return new URLSearchParams(given);
}
