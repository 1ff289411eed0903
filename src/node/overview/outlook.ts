import type { BackupStatus, DatabaseStatus, Finding, Group } from '../../proto/interface.ts';
import { systemDatabaseName } from '../auth/permissions.ts';
import { differingBackup } from '../backup/late-backup.ts';
import { type Condition, severities, writesProblemOf } from './condition.ts';

/** A database with its condition, and its group if it has one. */
export interface Rated {
  readonly status: DatabaseStatus;
  readonly condition: Condition;
  readonly group: Group | undefined;
}

/** Maximum number of problems in a summary, and of databases that each names. */
const maxProblems = 20;
const maxNames = 3;

/** Age of the oldest transaction that is not in a backup from which people should know, in milliseconds. */
const lateMs = 60_000;

export function finding(level: string, text: string, hint = ''): Finding {
  return { level, text, hint, databases: [], count: 0 };
}

/**
 * Whether writes work, what happens if a node fails, what would be lost, and how old the backup is.
 * @param spareVoters nodes that may fail before the others cannot agree on a primary
 */
export function outlookOf(rated: readonly Rated[], spareVoters: number): Finding[] {
  // The users' database has a group and replicas like the others, but people think of their own.
  const own = rated.filter(({ status }) => status.database !== systemDatabaseName);
  const used = own.length > 0 ? own : rated;
  const loss = lossOutlook(used);
  const backup = backupOutlook(used);
  // Both may ask for a backup.
  return [
    writesOutlook(used),
    failureOutlook(used, spareVoters),
    loss,
    loss.hint === '' ? backup : { ...backup, hint: '' },
  ];
}

function writesOutlook(rated: readonly Rated[]): Finding {
  const refused = rated.filter(({ status, group }) => writesProblemOf(status, group) !== '').length;
  if (refused === 0) {
    return finding('fine', 'writes work');
  }
  return finding(
    'broken',
    refused === rated.length ? 'writes do not work' : `writes fail on ${refused} of ${rated.length} databases`,
  );
}

function failureOutlook(rated: readonly Rated[], spareVoters: number): Finding {
  const groups = rated.flatMap(({ group }) => (group?.health === undefined ? [] : [group.health]));
  const replicated = rated.filter(({ status }) => status.role !== 'primary' || status.replicas.length > 0);
  if (groups.length === 0) {
    return rated.some(({ group }) => group !== undefined)
      ? finding('fine', 'no database is in use')
      : replicated.length > 0
        ? finding(
            'note',
            'no replica takes over by itself',
            'Automatic failover needs three nodes: see docs/failover.md',
          )
        : finding('note', 'this is the only node');
  }
  const spare = Math.min(Math.max(0, spareVoters), ...groups.map(({ spareMembers }) => spareMembers));
  const text = spare === 0 ? 'no node may fail' : spare === 1 ? 'one node may fail' : `${spare} nodes may fail`;
  return finding(spare === 0 ? 'at-risk' : 'fine', text);
}

/** Committed transactions that would be gone with the disk of a primary. */
function lossOf({ status, group }: Rated): number {
  if (group !== undefined && group.acks?.level !== 'async' && group.acks?.whenShort === 'block') {
    return 0;
  }
  if (status.loss !== undefined) {
    return status.loss.transactions;
  }
  const others = group?.health?.members.filter(({ nodeId, reachable }) => reachable && nodeId !== group.leader) ?? [];
  return others.length === 0 ? 0 : Math.min(...others.map(({ lagTransactions }) => lagTransactions));
}

function isBackedUp({ backups }: DatabaseStatus): boolean {
  return backups.some(({ restorable, state }) => restorable !== undefined || state === 'standby');
}

function lossOutlook(rated: readonly Rated[]): Finding {
  if (rated.some(({ status }) => status.differences !== undefined)) {
    return finding('at-risk', 'rows that only one copy has would be lost');
  }
  const isLone = ({ status, group }: Rated) =>
    status.role === 'primary' && group === undefined && status.replicas.length === 0 && status.commitTxId > 0;
  const bare = rated.filter((one) => isLone(one) && !isBackedUp(one.status));
  if (bare.length > 0) {
    const what = bare.length === rated.length ? 'everything' : `${bare.length} of ${rated.length} databases`;
    return finding(
      'at-risk',
      `${what} would be lost with this disk`,
      'Add a replica, or start the server with --backup-to: see docs/backups.md',
    );
  }
  const lost = rated.reduce((sum, one) => sum + (isLone(one) ? 0 : lossOf(one)), 0);
  return lost === 0
    ? finding('fine', 'nothing would be lost')
    : finding('note', `${lost === 1 ? 'one transaction' : `${lost} transactions`} would be lost`);
}

function backupOutlook(rated: readonly Rated[]): Finding {
  const backups = rated.flatMap(({ status }) => status.backups);
  const own = backups.filter(({ state }) => state !== 'standby');
  if (backups.length === 0) {
    return finding('note', 'there is no backup', 'Start the server with --backup-to: see docs/backups.md');
  }
  if (differingBackup(backups) !== undefined) {
    return finding('at-risk', 'the backup differs from the database', 'quorate backup status');
  }
  if (rated.some(({ status }) => status.differences !== undefined && status.backups.length > 0)) {
    return finding('at-risk', 'the backup may differ from the database');
  }
  if (own.length === 0) {
    return finding('fine', 'another node makes the backup');
  }
  if (own.some(({ restorable }) => restorable === undefined)) {
    return finding('note', 'the first backup is not complete yet');
  }
  const exposureMs = Math.max(...own.map((backup: BackupStatus) => backup.exposureMs));
  return exposureMs > lateMs
    ? finding('at-risk', `the last backup is ${Math.round(exposureMs / lateMs)} min old`, 'quorate backup status')
    : exposureMs === 0
      ? finding('fine', 'the backup has everything')
      : finding('fine', `the last backup is ${Math.ceil(exposureMs / 1_000)} s old`);
}

const levels: Readonly<Record<number, string>> = {
  [severities.broken]: 'broken',
  [severities.atRisk]: 'at-risk',
  [severities.busy]: 'busy',
  [severities.fine]: 'fine',
};

export function findingOf({ severity, text, hint }: Condition): Finding {
  return finding(levels[severity] ?? '', text, hint);
}

/** What is wrong with databases, the worst first. Databases with the same problem share one finding. */
export function problemsOf(rated: readonly Rated[]): Finding[] {
  const found = new Map<string, Finding>();
  for (const { status, condition } of rated) {
    if (condition.severity >= severities.atRisk) {
      const one = found.get(condition.text) ?? findingOf(condition);
      const databases = one.databases.length < maxNames ? [...one.databases, status.database] : one.databases;
      found.set(condition.text, { ...one, databases, count: one.count + 1 });
    }
  }
  return [...found.values()].slice(0, maxProblems);
}
