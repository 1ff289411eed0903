import { neverMs } from '../../backup/interface.ts';
import { bytesText, exposureText } from '../../node/interface.ts';
import type {
  BackupLogEntry,
  BackupStatus,
  ChangedTable,
  DatabaseStatus,
  ListedBackup,
  RestorableRange,
} from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { type CellContent, renderTable, truncateToWidth } from '../terminal/text-table.ts';

export function rangeText(range: RestorableRange | undefined): string {
  return range === undefined ? 'nothing yet' : `${isoTime(range.fromMs)} to ${isoTime(range.toMs)}`;
}

/** Result of the last test restore. */
function testText({ lastTest }: BackupStatus): string {
  return lastTest === undefined
    ? 'never'
    : `${isoTime(lastTest.atMs)}${lastTest.failure === undefined ? '' : ' FAILED'}`;
}

/** One line for the backups of all databases; empty without any. */
export function backupsLine(databases: readonly DatabaseStatus[]): string {
  const backups = databases.flatMap((database) => database.backups);
  const own = backups.filter(({ state }) => state !== 'standby');
  const [worst] = own.toSorted((a, b) => b.exposureMs - a.exposureMs);
  const count = databases.filter((database) => database.backups.length > 0).length;
  const missing = worst && `not in the backup yet: ${exposureText(worst)}`;
  const others = own.length < backups.length && `${backups.length - own.length} uploaded by other nodes`;
  const details = [missing, others].filter(Boolean).join('; ');
  return count === 0 ? '' : `backups    ${count} of ${databases.length} databases; ${details}\n`;
}

/** Whether a backup has every transaction. */
export function isBackedUp({ backups }: DatabaseStatus): boolean {
  return backups.some(({ state, restorable }) => state === 'current' && restorable !== undefined);
}

/** The backups of one database, a line for each place. */
export function backupLines({ backups }: DatabaseStatus): string[] {
  return backups.map((backup) => {
    const { state, target, restorable, lastError, lastTest } = backup;
    const problem = lastError === undefined ? '' : `; last error: ${lastError.message} (${lastError.code})`;
    const details =
      state === 'standby'
        ? `another node uploads${lastTest === undefined ? '' : `; test restore: ${testText(backup)}`}`
        : `not in the backup yet: ${exposureText(backup)}; restorable: ${rangeText(restorable)}; test restore: ${testText(backup)}`;
    return `backup         ${target} (${state}): ${details}${problem}`;
  });
}

const statusHeading = ['database', 'state', 'not in the backup yet', 'restorable', 'test restore', 'place'];

/** A line for each bucket with the requests of the node, which are what it costs. */
function requestsText(databases: readonly DatabaseStatus[]): string {
  const byTarget = new Map(
    databases.flatMap(({ backups }) => backups).map(({ target, requests }) => [target, requests]),
  );
  const lines = [...byTarget].flatMap(([target, requests]) => {
    if (requests === undefined) {
      return [];
    }
    const [writes, reads] = [requests.writesPerDay, requests.readsPerDay].map((count) => count.toLocaleString('en-US'));
    const minutes = Math.max(1, Math.round(requests.windowMs / 60_000));
    return `requests per day to ${target}: ${writes} PUT or LIST, ${reads} GET (this node, at the rate of the last ${minutes} min)\n`;
  });
  return lines.join('');
}

/** A table of all backups, those with the oldest missing transaction first, then databases without any. */
export function backupStatusText(databases: readonly DatabaseStatus[]): string {
  const rows = databases
    .flatMap(({ database, backups }) => backups.map((backup) => ({ database, backup })))
    .toSorted((a, b) => b.backup.exposureMs - a.backup.exposureMs)
    .map(({ database, backup }) => {
      const { state, restorable, lastTest, target } = backup;
      return state === 'standby'
        ? [database, state, '', '', lastTest === undefined ? '' : testText(backup), target]
        : [database, state, exposureText(backup), rangeText(restorable), testText(backup), target];
    });
  const without = databases.filter(({ backups }) => backups.length === 0);
  const names = (isKnown: boolean) =>
    without.filter(({ state }) => ['open', 'idle'].includes(state) === isKnown).map(({ database }) => database);
  const line = (text: string, listed: readonly string[]) =>
    listed.length === 0 ? '' : `${text}: ${listed.join(', ')}\n`;
  const table = rows.length === 0 ? '' : renderTable(statusHeading, rows);
  return (
    table +
    requestsText(databases) +
    backupErrorsText(databases) +
    line('no backup', names(true)) +
    line('not open, see `quorate backup list`', names(false))
  );
}

/** Why uploads fail, and what to do. */
export function backupErrorsText(databases: readonly DatabaseStatus[]): string {
  return databases.flatMap(({ database, backups }) => backups.map((backup) => errorsText(database, backup))).join('');
}

/** The last error stays in the status after uploads have recovered, so it then gets its time. */
function errorsText(database: string, { state, lastError, lastTest }: BackupStatus): string {
  const text = (error: BackupStatus['lastError']) =>
    error === undefined ? '' : `${database}: ${error.message} (${error.code})\n  hint: ${error.hint}\n`;
  const recovery =
    state === 'current' && lastError !== undefined
      ? `  this happened at ${isoTime(lastError.atMs)}; all transactions are in the backup now\n`
      : '';
  return text(lastError) + recovery + text(lastTest?.failure);
}

export function backupListText(backups: readonly ListedBackup[]): string {
  const rows = backups.flatMap(({ database, databaseId, sizeBytes, restorable }) =>
    restorable.map((range): CellContent[] => [
      database,
      rangeText(range),
      `${range.firstTxId} to ${range.lastTxId}`,
      { text: bytesText(sizeBytes), align: 'right' },
      databaseId,
    ]),
  );
  const heading = ['database', 'restorable', 'transactions', 'size', 'id'];
  return (rows.length === 0 ? 'no backups\n' : renderTable(heading, rows)) + unusedBackupsText(backups);
}

function unusedBackupsText(backups: readonly ListedBackup[]): string {
  const lines = backups.flatMap(({ database, databaseId, deletedAtMs, expiresAtMs = 0, unused }) => {
    if (deletedAtMs !== undefined) {
      const expiry = expiresAtMs === neverMs ? 'never expires' : `expires ${isoTime(expiresAtMs)}`;
      return `  ${database} ${databaseId}: deleted ${isoTime(deletedAtMs)}, ${expiry}\n`;
    }
    return unused ? `  ${database} ${databaseId}: replaced, lost or of another server; never expires\n` : [];
  });
  const advice = 'To delete one now: quorate backup delete NAME --database-id ID';
  return lines.length === 0 ? '' : `\nBackups without a database:\n${lines.join('')}${advice}\n`;
}

/** One line for a transaction; the columns fit below each other without knowing the next ones. */
export function logLine({ txId, atMs, sizeBytes, tables, schemaChanges, lost, unreadable }: BackupLogEntry): string {
  const changes = [...tables.map(tableText), ...schemaChanges.map(oneLine)].join('; ');
  const what = `${unreadable ? 'CANNOT BE READ' : changes}${lost ? ' (lost in a failover)' : ''}`;
  return `${String(txId).padStart(10)}  ${isoTime(atMs)}  ${bytesText(sizeBytes).padStart(9)}  ${what}`.trimEnd();
}

/** `orders: 501 deleted, 2 inserted` */
function tableText({ name, deleted, updated, inserted }: ChangedTable): string {
  const counts = Object.entries({ deleted, updated, inserted }).filter(([, count]) => count > 0);
  return `${name}: ${counts.map(([change, count]) => `${count} ${change}`).join(', ')}`;
}

/** SQL can have any length. */
function oneLine(sql: string): string {
  return truncateToWidth(sql.replaceAll(/\s+/g, ' '), 60);
}

export const logHeading = `${'tx'.padStart(10)}  ${'time'.padEnd(24)}  ${'size'.padStart(9)}  changes`;
