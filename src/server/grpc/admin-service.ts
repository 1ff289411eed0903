import { QuorateError } from '../../errors/interface.ts';
import {
  awaitCurrentTemplate,
  createFromTemplate,
  discardCopies,
  everyDatabase,
  type Identity,
  requestedRule,
  Summaries,
  systemDatabaseName,
  updateDatabase,
  visibleClusterStatus,
  visibleStatus,
} from '../../node/interface.ts';
import type { AdminServer, CreateDatabaseRequest, UpdateDatabaseRequest } from '../../proto/interface.ts';
import { replicaUser } from './export-sessions.ts';
import { createEmptyInGroup, createInGroup, deleteEverywhere, followRequestOf } from './grouped-databases.ts';
import { exportDatabase, importDatabase, UserTurns } from './import-export.ts';
import {
  anyUser,
  failure,
  type Methods,
  onDatabase,
  peerAddress,
  type RpcContext,
  statusAfter,
  sysadminOnly,
} from './rpc.ts';

type AdminMethods = Methods<AdminServer, 'login'>;

type Management =
  | 'createDatabase'
  | 'updateDatabase'
  | 'refreshDatabase'
  | 'loadDatabase'
  | 'unloadDatabase'
  | 'deleteDatabase'
  | 'discardCopies';

/** The Admin service: databases, status and settings. */
export function adminService(context: RpcContext): AdminMethods {
  const { node } = context;
  const { databases, security } = node;
  /** Each digest reads a whole database on a thread of its own, so a user gets one at a time. */
  const digests = new UserTurns();
  const summaries = new Summaries(node);
  return {
    // The only method that needs no token: it returns one.
    login(call, callback) {
      const { user, password } = call.request;
      security.logIn(user, password, peerAddress(call)).then(
        (response) => callback(null, response),
        (error: unknown) => callback(failure(context, error)),
      );
    },
    status: {
      may: (identity, { database }) => (database === '' ? undefined : identity.require(database, 'read')),
      run: ({ database, everywhere }, { identity }) =>
        everywhere && database === '' ? visibleClusterStatus(node, identity) : visibleStatus(node, identity, database),
    },
    summary: { may: anyUser, run: (request, { identity }) => summaries.summary(identity, request) },
    // Polled by servers that follow this one.
    listDatabases: {
      // Such a server would treat a hidden database as deleted.
      may: (identity) => identity.require(everyDatabase, 'read'),
      run: ({ knownDigest }) => node.listDatabases(knownDigest),
    },
    ...managementOf(context),
    importDatabase: importDatabase(context),
    exportDatabase: exportDatabase(context),
    digest: {
      may: onDatabase('read'),
      async run({ database }, { identity, signal }) {
        const { txId, digest } = await digests.runUnlessGone(identity.user, signal, async () => {
          return await databases.get(database).use((one) => one.digest());
        });
        return { txId, digest: Buffer.from(digest) };
      },
    },
    outcome: {
      may: onDatabase('read'),
      run: async ({ database, txId, term }) => ({
        outcome: await databases.get(database).use((one) => one.outcome({ txId, term })),
      }),
    },
    settings: {
      // The options include paths and addresses.
      may: sysadminOnly,
      run: () => ({
        settings: (node.options.settings ?? []).map(({ flag, value, source }) => ({ name: flag, value, source })),
      }),
    },
    forgetReplica: {
      may: (identity, { database, successor }) =>
        identity.require(database, successor === '' ? 'admin' : 'replication'),
      audit: 'database.forget-replica',
      async run({ database, replica, successor }, { identity }) {
        const { knownReplicas, differences } = await databases.wake(database);
        const hadReports = successor === '' && differences.forget(replica);
        const user = () => replicaUser(context, identity, { database, replicaId: replica });
        const isKnown =
          successor === '' ? knownReplicas.forget(replica) : knownReplicas.handOver(replica, user(), successor);
        if (!isKnown && !hadReports) {
          throw new QuorateError('INVALID_ARGUMENT', `database ${database} has no replica ${JSON.stringify(replica)}`, {
            hint: `List its replicas with: quorate status ${database}`,
          });
        }
        return node.databaseStatus(database);
      },
    },
  };
}

/** The methods that create, change and delete databases. */
function managementOf(context: RpcContext): Pick<AdminMethods, Management> {
  const { node } = context;
  const { databases, security } = node;
  const may = onDatabase('admin');
  return {
    createDatabase: {
      may(identity, { database, template }) {
        identity.require(database, 'admin');
        if (template !== undefined) {
          // Who creates a copy can read it.
          identity.require(template, 'read');
        }
      },
      audit: 'database.create',
      run: (request, { identity }) =>
        statusAfter(context, request.database, createDatabase(context, request, identity)),
    },
    updateDatabase: {
      may(identity, { database, backupTo }) {
        identity.require(database, 'admin');
        if (backupTo !== undefined) {
          // Backups are written with the credentials of the server.
          identity.requireSysadmin();
        }
      },
      audit: 'database.update',
      async run(request) {
        await shareBackupTargets(context, request);
        await updateDatabase(node, request);
        if (request.database === systemDatabaseName) {
          await security.publishKeys();
        }
        return node.databaseStatus(request.database);
      },
    },
    refreshDatabase: {
      may,
      audit: 'database.refresh',
      run: ({ database }) => statusAfter(context, database, databases.get(database).refresh()),
    },
    loadDatabase: {
      may,
      audit: 'database.load',
      run: ({ database }) => statusAfter(context, database, databases.load(database)),
    },
    unloadDatabase: {
      may,
      audit: 'database.unload',
      run: ({ database }) => statusAfter(context, database, databases.unload(database)),
    },
    discardCopies: {
      // A kept copy may belong to an earlier database of that name, which had other users.
      may: sysadminOnly,
      audit: 'database.discard',
      run: async ({ database }) => ({ copies: await discardCopies(node, database) }),
    },
    deleteDatabase: {
      may,
      audit: 'database.delete',
      run: async ({ database }) => ({ pending: [...(await deleteEverywhere(context, database))] }),
    },
  };
}

async function createDatabase(context: RpcContext, request: CreateDatabaseRequest, identity: Identity): Promise<void> {
  const { node } = context;
  const { database, template } = request;
  const follow = followRequestOf(request);
  const rule = await requestedRule(node, request, identity);
  if (template === undefined) {
    return await createEmptyInGroup(context, database, follow, rule);
  }
  const copy = async () => {
    await awaitCurrentTemplate(node, template);
    // The creator can replicate the file of the copy, whose free pages would show the past of the template.
    const erasesDeletedRows = !identity.may(template, 'admin');
    await createFromTemplate(node, database, template, { ...follow, erasesDeletedRows });
  };
  await createInGroup(context, database, copy, rule);
}

/** In a cluster that moves databases, new backup targets apply to all copies, also to later ones. */
async function shareBackupTargets({ node }: RpcContext, { database, backupTo }: UpdateDatabaseRequest): Promise<void> {
  if (backupTo !== undefined && node.groups?.placement?.isEnabled) {
    await node.backups.validateTargets(backupTo);
    await node.groups.backupSettings.share(database, backupTo);
  }
}
