/** Reports divergence in the status of a database: the copies whose content a comparison has found to differ, and how to repair them. */
import type { DifferenceStatus, DifferingCopy } from '../../../proto/interface.ts';
import { differingBackup } from '../../catalog/backup/late-backup.ts';
import { multiPrimaryRepairError } from '../../catalog/databases/copy-repair.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';

/** The copies of a database that are known to differ: this one, replicas that follow it, and its backup. Undefined if there are none. */
export function differenceStatus(managed: ManagedDatabase): DifferenceStatus | undefined {
  const copies = [...differingNodes(managed), ...differingBackups(managed)];
  if (copies.length === 0) {
    return undefined;
  }
  const { name, mayRepairCopies } = managed.specification;
  const hint = mayRepairCopies
    ? `Either copy may be the right one. On the primary, compare and repair them: quorate repair ${name} --trust NODE`
    : (multiPrimaryRepairError(name).hint ?? '');
  return { copies, hint };
}

function differingNodes(managed: ManagedDatabase): DifferingCopy[] {
  const { ownReport, receivedReports = [] } = managed.openDatabase?.differences ?? {};
  const replicas = receivedReports.map(({ user, ...report }) => ({
    ...report,
    kind: 'node',
    copying: managed.isCopyingTo(report.replicaId),
  }));
  if (ownReport === undefined) {
    return replicas;
  }
  const nodeName = managed.following.identity.replicaName;
  return [{ ...ownReport, kind: 'node', nodeName, replicaId: '', copying: false }, ...replicas];
}

/** Reports a backup whose test restore differs. The error of that test is left out, because it can reveal the location of the backup. */
function differingBackups({ backups }: ManagedDatabase): DifferingCopy[] {
  const { differsAtTxId, atMs = 0 } = differingBackup(backups)?.lastTest ?? {};
  if (differsAtTxId === undefined) {
    return [];
  }
  const message = `does not restore the content of the primary at transaction ${differsAtTxId}`;
  return [{ kind: 'backup', nodeName: '', message, atMs: Math.floor(atMs), replicaId: '', copying: false }];
}
