/** The databases of the server of a command, as the `migrations` layer uses them. */
import type { Command } from 'commander';
import type { HistoryRow } from '../../admin/interface.ts';
import { rowObject } from '../../api/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { DatabaseSource, MigrationTarget } from '../../migrations/interface.ts';
import { statusJson } from '../../node/interface.ts';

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

export function serverDatabases(client: NodeClient): DatabaseSource {
  return {
    list: async () => statusJson(await client.clusterStatus()).databases,
    use: (name, action) => action(new ServerDatabase(client, name)),
  };
}

class ServerDatabase implements MigrationTarget {
  readonly #client: NodeClient;
  readonly #name: string;

  constructor(client: NodeClient, name: string) {
    this.#client = client;
    this.#name = name;
  }

  async all(sql: string): Promise<readonly HistoryRow[]> {
    const { results } = await this.#client.execute(this.#name, [{ sql }]);
    return results.flatMap(({ columns, rows }) => rows.map((row) => rowObject(columns, row)));
  }

  async batch(statements: readonly string[]): Promise<void> {
    await this.#client.execute(
      this.#name,
      statements.map((sql) => ({ sql })),
    );
  }
}
