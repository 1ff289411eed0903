import type { Metadata } from '@grpc/grpc-js';
import { isQuorateError } from '../errors/interface.ts';
import type {
  ActivityClient,
  EndedActivity,
  EventsResponse,
  ListActivityResponse,
  LongTransaction,
  ProgressResponse,
  StatementsResponse,
} from '../proto/interface.ts';
import { unary } from './call.ts';

/** Client of the Activity service. All calls throw `QuorateError`. */
export class RemoteActivity {
  readonly #client: ActivityClient;
  readonly #metadata: Metadata;

  constructor(client: ActivityClient, metadata: Metadata) {
    this.#client = client;
    this.#metadata = metadata;
  }

  /** @param database empty for all */
  list(database: string): Promise<ListActivityResponse> {
    return unary((callback) => this.#client.list({ database }, this.#metadata, callback));
  }

  /** Statements that took the most time, without the dashboard's own. @param database empty for all */
  statements(database: string, limit: number): Promise<StatementsResponse> {
    const request = { database, limit, withoutDashboard: true };
    return unary((callback) => this.#client.statements(request, this.#metadata, callback));
  }

  /** What happened on all nodes of the cluster, newest first. @param database empty for everything */
  events(database: string): Promise<EventsResponse> {
    const request = { database, everywhere: true };
    return unary((callback) => this.#client.events(request, this.#metadata, callback));
  }

  /** The long transactions on all nodes of the cluster; none for a server of an earlier version. @param database empty for all */
  async progress(database: string): Promise<LongTransaction[]> {
    const request = { database, everywhere: true };
    try {
      const answer = await unary<ProgressResponse>((callback) =>
        this.#client.progress(request, this.#metadata, callback),
      );
      return answer.transactions;
    } catch (error) {
      if (isQuorateError(error) && error.code === 'NOT_IMPLEMENTED') {
        return [];
      }
      throw error;
    }
  }

  /** Asks to stop the statement that was sent with this token. A server of an earlier version finds none. */
  async stop(stopToken: string): Promise<void> {
    await unary<EndedActivity>((callback) => this.#client.stop({ statement: 0, stopToken }, this.#metadata, callback));
  }

  /** Rolls back a transaction or stops a statement; they have different ids. Returns what became of it, see `EndedActivity`. */
  async end(id: number): Promise<string> {
    const transaction = await unary<EndedActivity>((callback) =>
      this.#client.endTransaction({ transaction: id }, this.#metadata, callback),
    );
    if (transaction.outcome !== 'gone') {
      return transaction.outcome;
    }
    const statement = await unary<EndedActivity>((callback) =>
      this.#client.stop({ statement: id }, this.#metadata, callback),
    );
    return statement.outcome;
  }
}
