import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { notCollectionError, notOpenError } from '../../node/interface.ts';
import type { DatabaseStatus, ReplicationSettings } from '../../proto/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { type DatabaseAddress, parseDatabaseAddress } from '../databases/database-options.ts';
import { waitForPublication, waitForReplica } from '../databases/replica-wait.ts';
import { printDatabase } from '../status/status-text.ts';
import { createMember } from './join-command.ts';
import { databaseOf } from './publication-commands.ts';

const subscriptionOptions = {
  ...defineOptions('Publisher', {
    fromUsername: option.string(
      { default: 'admin' },
      'User on the server of --from. It needs the permission replication for the publication, and write for --writable.',
    ),
    fromPassword: option.string({ secret: true }, 'Password of that user. This server stores it.'),
  }),
  ...defineOptions('Subscriber', {
    member: option.string('Display name of a subscriber that writes (default: the name of its server).'),
  }),
} as const;

/** Errors of a publisher that does not know the publication or the user. */
const refusals: ReadonlySet<string> = new Set(['DATABASE_NOT_FOUND', 'UNAUTHENTICATED', 'PERMISSION_DENIED']);

interface Subscription {
  readonly from: string;
  readonly publication?: string;
  readonly source?: string;
  readonly writable?: true;
}

export function addSubscriptionCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('subscription')
    .description('Copy publications from other servers, also several into one database.');
  addCreate(group, context);
  addDelete(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group
    .command('create <database>')
    .description(
      'Create a copy of a publication. To unsubscribe, delete the database; a writable one must leave first.',
    )
    .requiredOption(
      '--from <host:port>',
      'Server of the publication; add /database if the published one has another name.',
    )
    .option('--publication <name>', 'Name of the publication. With --source, the default is the whole database.')
    .option(
      '--source <name>',
      'Name of this source, for a database that combines several upstreams. It is stored in the first column of each row.',
    )
    .option('--writable', 'Accept writes, even while disconnected. The publishing server merges them.');
  onServer(context, command, subscriptionOptions, [
    'subscription create shop --from 10.0.0.5:3322 --publication eu --from-password-file ./password.txt',
    'subscription create shop --from 10.0.0.5:3322 --publication eu --writable --from-password-file ./password.txt',
    'subscription create all-shops --source berlin --from 10.0.0.5:3322/shop --from-password-file ./password.txt',
  ]).run(async (values, database: string, subscription: Subscription) => {
    const { client, json, fromUsername, fromPassword, member = '' } = values;
    const { from, source, writable } = subscription;
    const address = parseDatabaseAddress('--from', from.includes('/') ? from : `${from}/${database}`);
    const primaryDatabase = publishedDatabase(address, subscription);
    if (fromPassword === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', 'missing option: --from-password-file', {
        hint: `The file has the password of ${fromUsername} on the server of the publication.`,
      });
    }
    const credentials = { primaryUsername: fromUsername, primaryPassword: fromPassword };
    if (writable) {
      const published = { ...address, database: primaryDatabase };
      const request = { database, member, isSubscriber: true };
      return await createMember(context, client, { address: published, credentials, isQuiet: json, request });
    }
    const upstream = { primaryHost: address.host, primaryPort: address.port, primaryDatabase };
    const replication = { enabled: true, ...upstream, ...credentials };
    const replica = source === undefined ? database : databaseOf(database, source);
    if (source === undefined) {
      await client.createDatabase({ database, role: 'replica', replication });
    } else {
      await addSource(client, database, source, replication);
    }
    await waitForReplica(context, client, replica, json).catch(async (error: unknown) => {
      throw await refusalOf(client, database, { ...subscription, address }, error);
    });
    if (source !== undefined) {
      await waitForPublication(context, client, database, json, replica);
    }
    const [created] = (await client.status(database)).databases;
    if (created !== undefined) {
      printDatabase(context, json, created);
    }
  });
}

/** Creates the replica of a source, or uses the one of an interrupted attempt. The server then goes on without this command. */
async function addSource(
  client: NodeClient,
  database: string,
  source: string,
  replication: ReplicationSettings,
): Promise<void> {
  const replica = databaseOf(database, source);
  const { primaryUsername, primaryPassword } = replication;
  const { databases } = await client.status();
  const existing = databases.find((one) => one.database === database);
  if (existing !== undefined) {
    requireCollection(existing);
  }
  if (isUnused(databases, database, replica, replication)) {
    await client.updateDatabase({ database: replica, primaryUsername, primaryPassword });
  } else {
    await client.createDatabase({ database: replica, role: 'replica', replication });
  }
  try {
    await client.publications.addSource(database, source);
  } catch (error) {
    await client.deleteDatabase(replica).catch(() => {});
    throw error;
  }
}

/** The server would refuse this database only when the replica of the source exists, and a crash could then leave that replica behind. */
function requireCollection({ database, state, publication }: DatabaseStatus): void {
  if (state === 'unloaded') {
    throw notOpenError(database, state, undefined);
  }
  const isKindKnown = state === 'open' || state === 'idle';
  if (isKindKnown && (publication?.sources.length ?? 0) === 0) {
    throw notCollectionError(database);
  }
}

/** Whether there is the replica of a source that the database does not collect yet. */
function isUnused(
  databases: readonly DatabaseStatus[],
  database: string,
  replica: string,
  { primaryHost, primaryPort, primaryDatabase }: ReplicationSettings,
): boolean {
  const find = (name: string) => databases.find((one) => one.database === name);
  const isCollected = find(database)?.publication?.sources.some((one) => one.source === replica) === true;
  return !isCollected && find(replica)?.replicator?.upstream === `${primaryHost}:${primaryPort}/${primaryDatabase}`;
}

/** The database that the upstream publishes. @throws QuorateError INVALID_ARGUMENT for options that do not fit together */
function publishedDatabase({ database }: DatabaseAddress, { publication, source, writable }: Subscription): string {
  if (writable && source !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'a database that collects several sources cannot be writable', {
      hint: 'Leave out --writable, and write to the sources. Or leave out --source, and subscribe to one publication.',
    });
  }
  if (publication === undefined && source === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'missing option: --publication', {
      hint: `List the publications on that server: quorate publication list ${database}`,
    });
  }
  return publication === undefined ? database : databaseOf(database, publication);
}

function addDelete(group: Command, context: CommandContext): void {
  const command = group
    .command('delete <database>')
    .description(
      'Remove one of several sources from a database, with its rows. With the last one, the database is deleted.',
    )
    .requiredOption('--source <name>', 'Name of the source.');
  onServer(context, command, {}, ['subscription delete all-shops --source berlin']).run(
    async ({ client, json }, database: string, { source }: Required<Pick<Subscription, 'source'>>) => {
      await client.publications.removeSource(database, source);
      context.print(json, { database, source, deleted: true }, () => `removed ${source} from ${database}\n`);
    },
  );
}

/** Removes a replica that its publisher refuses: it is empty, and would prevent another attempt. Returns the error to report. */
async function refusalOf(
  client: NodeClient,
  database: string,
  { address, publication, source }: Subscription & { readonly address: DatabaseAddress },
  error: unknown,
): Promise<unknown> {
  if (!isQuorateError(error) || !refusals.has(error.code)) {
    return error;
  }
  await (source === undefined
    ? client.deleteDatabase(database)
    : client.publications.removeSource(database, source)
  ).catch(() => {});
  const { host, port, database: published } = address;
  return error.code === 'DATABASE_NOT_FOUND' && publication !== undefined
    ? new QuorateError(error.code, `${published} has no publication ${publication} on ${host}:${port}`, {
        hint: `List its publications: quorate publication list ${published}, on that server`,
        cause: error,
      })
    : error;
}
