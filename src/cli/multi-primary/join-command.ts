import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { MemberRequest, NodeClient } from '../../grpc-client/interface.ts';
import type { DatabaseStatus } from '../../proto/interface.ts';
import { hubReplicaNameOf } from '../../sqlite/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { type DatabaseAddress, parseDatabaseAddress } from '../databases/database-options.ts';
import { waitForReplica } from '../databases/replica-wait.ts';
import { printDatabase } from '../status/status-text.ts';

const joinOptions = {
  ...defineOptions('Hub', {
    fromUsername: option.string({ default: 'admin' }, 'User on the server of --from, with the permission admin.'),
    fromPassword: option.string({ secret: true }, 'Password of that user. This server stores it.'),
  }),
  ...defineOptions('Member', {
    member: option.string('Display name of the new member (default: the name of its server).'),
  }),
} as const;

export function addJoin(group: Command, context: CommandContext): void {
  const command = group
    .command('join <database>')
    .description('Make this server a member: it gets a writable copy of the database.')
    .requiredOption('--from <host:port>', 'Server of the hub; add /database if it has another name there.');
  onServer(context, command, joinOptions, [
    'multi join shop --from 10.0.0.5:3322 --from-password-file ./password.txt',
    'multi join shop --from 10.0.0.5:3322 --from-password-file ./password.txt --member berlin',
  ]).run(
    async (
      { client, json, fromUsername, fromPassword, member = '' },
      database: string,
      { from }: { readonly from: string },
    ) => {
      const address = parseDatabaseAddress('--from', from.includes('/') ? from : `${from}/${database}`);
      if (fromPassword === undefined) {
        throw new QuorateError('INVALID_ARGUMENT', 'missing option: --from-password-file', {
          hint: `The file has the password of ${fromUsername} on the server of the hub.`,
        });
      }
      const credentials = { primaryUsername: fromUsername, primaryPassword: fromPassword };
      await createMember(context, client, { address, credentials, isQuiet: json, request: { database, member } });
    },
  );
}

interface WantedMember extends Pick<HubReplica, 'address' | 'credentials'> {
  readonly request: MemberRequest;
  readonly isQuiet: boolean;
}

/** Creates a member with the replica of its hub, or of a publication, and prints it. */
export async function createMember(
  context: CommandContext,
  client: NodeClient,
  { address, credentials, isQuiet, request }: WantedMember,
): Promise<void> {
  const hub = hubReplicaNameOf(request.database);
  const { databases } = await client.status();
  const find = (name: string) => databases.find((one) => one.database === name);
  requireFree(request.database, find(request.database), address);
  const isNew = find(hub) === undefined;
  await followHub(client, { name: hub, existing: find(hub), address, credentials });
  try {
    printDatabase(context, isQuiet, await joinHub(context, client, request, isQuiet));
  } catch (error) {
    // The server refuses this if the member exists, for example after a lost connection.
    if (isNew) {
      await client.deleteDatabase(hub).catch(() => {});
    }
    throw error;
  }
}

function requireFree(name: string, existing: DatabaseStatus | undefined, hub: DatabaseAddress): void {
  if (existing?.multi?.hub) {
    throw new QuorateError('DATABASE_EXISTS', `${name} on this server is already a member`, {
      hint: `To see its state: quorate status ${name}`,
    });
  }
  if (existing !== undefined) {
    throw new QuorateError('DATABASE_EXISTS', `this server already has a database named ${name}`, {
      hint: `Delete it first, or join with another name: quorate multi join NAME --from ${hub.host}:${hub.port}/${hub.database}`,
    });
  }
}

interface HubReplica {
  readonly name: string;
  readonly existing: DatabaseStatus | undefined;
  readonly address: DatabaseAddress;
  readonly credentials: { readonly primaryUsername: string; readonly primaryPassword: string };
}

/** Creates the replica of the hub. One that an interrupted `join` has left gets the new credentials. */
async function followHub(client: NodeClient, { name, existing, address, credentials }: HubReplica): Promise<void> {
  const { host, port, database } = address;
  if (existing === undefined) {
    const upstream = { primaryHost: host, primaryPort: port, primaryDatabase: database, ...credentials };
    await client.createDatabase({ database: name, role: 'replica', replication: { enabled: true, ...upstream } });
    return;
  }
  if (existing.replicator?.upstream !== `${host}:${port}/${database}`) {
    throw new QuorateError('DATABASE_EXISTS', `this server has another database named ${name}`, {
      hint: `It needs this name for the replica of the hub. If it is a failed attempt, delete it: quorate database delete ${name}`,
    });
  }
  await client.updateDatabase({ database: name, ...credentials });
}

/** The first attempt finds mistakes before the content is copied, which can take long. */
async function joinHub(context: CommandContext, client: NodeClient, request: MemberRequest, isQuiet: boolean) {
  try {
    return await client.multi.join(request);
  } catch (error) {
    if (!isQuorateError(error) || error.details?.['isCopying'] !== true) {
      throw error;
    }
  }
  await waitForReplica(context, client, hubReplicaNameOf(request.database), isQuiet);
  return await client.multi.join(request);
}
