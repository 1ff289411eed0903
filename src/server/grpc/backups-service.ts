import type { PlacementRule } from '../../cluster/interface.ts';
import {
  checkExistingDatabase,
  checkNewDatabase,
  compareRows,
  inheritedRule,
  LocalArchive,
  LocalRestorer,
  refuseRemoteDatabase,
  snapshotOnPrimary,
} from '../../node/interface.ts';
import type { BackupsServer, RestoreRequest } from '../../proto/interface.ts';
import { createInGroup } from './grouped-databases.ts';
import { type Methods, type RpcContext, sysadminOnly } from './rpc.ts';

/** The Backups service: what can be restored, and restores. */
export function backupsService(context: RpcContext): Methods<BackupsServer> {
  const { backupTester, backupPeers, databases } = context.node;
  const archive = archiveOf(context);
  const may = sysadminOnly;
  return {
    list: { may, run: (request) => archive.list(request) },
    delete: { may, audit: 'backup.delete', run: (request) => archive.delete(request) },
    log: { may, stream: (request, send, { signal }) => archive.log(request, send, signal) },
    verify: { may, stream: (request, send, { signal }) => archive.verify(request, send, signal) },
    test: {
      may,
      async stream({ database }, send, { signal }) {
        if (database) {
          await refuseRemoteDatabase(context.node, database);
        }
        await backupTester.test(database, send, signal);
      },
    },
    snapshot: {
      may,
      audit: 'backup.snapshot',
      run: ({ database }, { signal }) => snapshotOnPrimary(databases.get(database), backupPeers, signal),
    },
    reload: {
      may,
      async run({ database }) {
        await databases.get(database).backup.reload();
        return {};
      },
    },
    reportUploads: {
      may,
      run: ({ nodeId, reports }) => ({
        assignments: reports.flatMap(
          (report) => databases.find(report.database)?.backup.uploadDuty.answerReport(nodeId, report) ?? [],
        ),
      }),
    },
    restore: {
      may,
      audit: 'database.restore',
      async stream(request, send, { signal }) {
        const newName = await restoredName(context, request);
        const create = createRestored.bind(undefined, context);
        const restorer = new LocalRestorer({ archive, node: context.node, create, participatesInGroups: true });
        await restorer.restore({ ...request, newName }, send, signal);
      },
    },
    compareRows: {
      may,
      async stream(request, send, { signal }) {
        await refuseRemoteDatabase(context.node, request.database);
        const rule = await inheritedRule(context.node, request.copy);
        await checkExistingDatabase(context.node, request.database, request.copy, rule);
        await compareRows(context.node, request, send, signal);
      },
    },
  };
}

function archiveOf({ node }: RpcContext): LocalArchive {
  const targetsOf = (name: string) =>
    node.databases.find(name)?.settings?.backupTo ?? node.groups?.backupSettings.targetsOf(name);
  return new LocalArchive(node.backups, { targetsOf, expiry: node.backupExpiry });
}

async function createRestored(
  context: RpcContext,
  name: string,
  restore: () => Promise<void>,
  rule?: PlacementRule,
): Promise<void> {
  const { groups } = context.node;
  await groups?.creator.checkCanCreateGroup(name);
  if (rule !== undefined && groups?.placement?.cluster.systemGroup !== undefined) {
    // This turns placement on in a new cluster, which would otherwise give every node a copy.
    await groups.placement.commands.prepareRule({ database: '' });
  }
  await createInGroup(context, name, restore, rule);
}

/**
 * The name of a restored database. In a cluster that spreads its databases, the original may be on other nodes.
 * @throws QuorateError DATABASE_EXISTS; WRONG_ROLE if the restore must run on another node
 */
async function restoredName({ node }: RpcContext, { database, newName, replace }: RestoreRequest): Promise<string> {
  const placement = node.groups?.placement;
  if (!placement?.isEnabled) {
    return newName;
  }
  const isElsewhere = (await placement.locate(database)) !== undefined;
  const name = newName || (isElsewhere || node.databases.has(database) ? `${database}-restored` : database);
  if (replace) {
    await refuseRemoteDatabase(node, name);
  }
  if (!node.databases.has(name)) {
    await checkNewDatabase(node, name, undefined);
  }
  return name;
}
