import type { DatabaseStatusJson, StatusJson } from '../admin/interface.ts';
import { checkOptions } from '../api/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import {
  type DatabaseSource,
  migrateDatabases as migrateSource,
  type RolloutOptions,
  type RolloutReport,
} from '../migrations/interface.ts';
import { type ClientBasis, clientBasisOf, connectOptions, connectWith } from './connect.ts';
import { originOf } from './discovery.ts';
import { requestJson } from './http-json.ts';
import type { ConnectOptions } from './types.ts';

type ServerOptions = Omit<ConnectOptions, 'database'>;

/** The status of 100,000 databases takes about half of this. */
const maxStatusBytes = 256 * 1024 * 1024;

/**
 * Applies a folder of migrations to all databases of a server or cluster whose names match. It can be interrupted, repeated, or run twice
 * at once.
 * @param server the options of `connect`, without `database`
 * @throws IncompleteMigrationError with a report, unless all databases have all migrations; QuorateError DATABASE_NOT_FOUND, UNAVAILABLE …
 */
export async function migrateDatabases(
  server: ServerOptions,
  folder: string | URL,
  options: RolloutOptions,
): Promise<RolloutReport> {
  const { database: _, ...serverRules } = connectOptions;
  checkOptions(server, serverRules, ['nodes']);
  const basis = clientBasisOf(server);
  const source: DatabaseSource = {
    list: () => listDatabases(basis, server),
    async use(database, action) {
      await using client = await connectWith(basis, { ...server, database, readPreference: 'primary' });
      return await action(client);
    },
  };
  return await migrateSource({ source, runtime: basis.runtime }, folder, options);
}

/** Asks one node after the other, until one answers. */
async function listDatabases(
  { shared: { credentials }, limits: { timeoutMs } }: ClientBasis,
  { nodes, ca }: ServerOptions,
): Promise<readonly DatabaseStatusJson[]> {
  let failure: unknown = new QuorateError('INVALID_ARGUMENT', 'nodes needs the address of at least one node');
  for (const origin of nodes.map(originOf)) {
    try {
      const request = { url: new URL('/v1/admin/status', origin), body: { everywhere: true }, timeoutMs, ca };
      const token = await credentials.tokenFor(origin);
      return ((await requestJson({ ...request, token, maxAnswerBytes: maxStatusBytes })) as StatusJson).databases;
    } catch (error) {
      failure = error;
    }
  }
  throw failure;
}
