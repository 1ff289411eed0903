import { compareRows, LocalArchive, LocalRestorer, snapshotOnPrimary } from '../../node/interface.ts';
import type { BackupsServer } from '../../proto/interface.ts';
import { createInGroup } from './grouped-databases.ts';
import { type Methods, type RpcContext, sysadminOnly } from './rpc.ts';

/** The Backups service: what can be restored, and restores. */
export function backupsService(context: RpcContext): Methods<BackupsServer> {
  const { backups, backupTester, backupPeers, databases } = context.node;
  const archive = new LocalArchive(backups, { targetsOf: (name) => databases.find(name)?.settings?.backupTo });
  const create = async (name: string, restore: () => Promise<void>) => {
    await context.node.groups?.checkCanCreateGroup(name);
    await createInGroup(context, name, restore);
  };
  const restorer = new LocalRestorer({ archive, node: context.node, create, participatesInGroups: true });
  const may = sysadminOnly;
  return {
    list: { may, run: (request) => archive.list(request) },
    log: { may, stream: (request, send, { signal }) => archive.log(request, send, signal) },
    verify: { may, stream: (request, send, { signal }) => archive.verify(request, send, signal) },
    test: { may, stream: ({ database }, send, { signal }) => backupTester.test(database, send, signal) },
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
      stream: (request, send, { signal }) => restorer.restore(request, send, signal),
    },
    compareRows: { may, stream: (request, send, { signal }) => compareRows(context.node, request, send, signal) },
  };
}
