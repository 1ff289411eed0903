/** The databases of the server of a command, as the `migrations` layer uses them. */
import type { Command } from 'commander';
import type { HistoryRow } from '../../admin/interface.ts';
import { rowObject } from '../../api/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { DatabaseSource, MigrationTarget } from '../../migrations/interface.ts';
import { statusJson } from '../../node/interface.ts';
import { executeCancellably } from '../shell/cancellable-sql.ts';

/** The flags that select databases. They are no declared options, so that no environment variable can widen a command to many. */
export interface SelectionFlags {
  readonly databases?: string | undefined;
  readonly exclude?: string | undefined;
}

export function addSelectionFlags(command: Command, help: string): Command {
  return command
    .option('--databases <patterns>', `${help} Names, comma-separated; * matches any text.`)
    .option('--exclude <patterns>', 'Databases to exclude, in the same format.');
}

/** @param signal stops running SQL and refuses more, with QUERY_STOPPED: a migrator takes CANCELLED for an unknown outcome */
export function serverDatabases(
  client: NodeClient,
  signal: AbortSignal = new AbortController().signal,
): DatabaseSource {
  return {
    list: async () => statusJson(await client.clusterStatus()).databases,
    use: (name, action) => action(new ServerDatabase(client, name, signal)),
  };
}

class ServerDatabase implements MigrationTarget {
  readonly #client: NodeClient;
  readonly #name: string;
  readonly #signal: AbortSignal;

  constructor(client: NodeClient, name: string, signal: AbortSignal) {
    this.#client = client;
    this.#name = name;
    this.#signal = signal;
  }

  async all(sql: string): Promise<readonly HistoryRow[]> {
    this.#requireNotStopped();
    try {
      const { results } = await this.#client.execute(this.#name, [{ sql }], { signal: this.#signal });
      return results.flatMap(({ columns, rows }) => rows.map((row) => rowObject(columns, row)));
    } catch (error) {
      this.#requireNotStopped();
      throw error;
    }
  }

  async batch(statements: readonly string[]): Promise<void> {
    this.#requireNotStopped();
    const transaction = statements.map((sql) => ({ sql }));
    try {
      await executeCancellably(this.#client, this.#name, transaction, { signal: this.#signal });
    } catch (error) {
      const { code, cause } = asQuorateError(error);
      throw code === 'CANCELLED' && isQuorateError(cause) && cause.code === 'QUERY_STOPPED' ? cause : error;
    }
  }

  #requireNotStopped(): void {
    if (this.#signal.aborted) {
      throw new QuorateError('QUERY_STOPPED', 'the command was interrupted', { hint: 'Run it again to continue.' });
    }
  }
}
