import { formatDuration } from '../../config/interface.ts';
import {
  bytesText,
  databaseStatusJson,
  differingCopyName,
  roleText,
  rowCopyProgressText,
} from '../../node/interface.ts';
import type {
  AttachedReplica,
  DatabaseStatus,
  RefreshStatus,
  RefreshTransfer,
  ReplicaQuorum,
  ReplicatorStatus,
  ScrubStatus,
  StatusResponse,
} from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { backupLines, isBackedUp } from '../backup/backup-text.ts';
import type { CommandContext } from '../command-context.ts';
import { type CellContent, renderTable } from '../terminal/text-table.ts';
import { seedingText } from './storage-text.ts';

const heading = ['database', 'role', 'state', 'tx', 'applied', 'lag', 'acks', 'safe on', 'follows', 'followed by'];

function lagText({ replicator, publication }: DatabaseStatus): string {
  if (publication?.source) {
    return `${publication.lagTransactions} tx`;
  }
  if (replicator === undefined) {
    return '';
  }
  if (replicator.refresh !== undefined) {
    return asOfText(replicator.refresh);
  }
  const { lagTransactions, lagBytes, lagMs, delayMs } = replicator;
  const applied = behindText(lagTransactions, lagBytes, lagMs);
  return delayMs === 0 ? applied : `${applied}; on disk ${receivedLagText(replicator)}`;
}

/** What writes wait for, and whether enough replicas acknowledge: `sync 1`, `quorum (waiting)`. */
function acksText({ acks, ackStatus }: DatabaseStatus): string {
  if (acks === undefined) {
    return '';
  }
  const level = acks.acks > 0 ? `${acks.level} ${acks.acks}` : acks.level;
  return ackStatus === 'reached' ? level : `${level} (${ackStatus})`;
}

/** Connected replicas that have everything that the primary has committed, or NONE. */
export function safeOnText({ loss, replicas, commitTxId }: DatabaseStatus): string {
  if (loss === undefined) {
    return '';
  }
  // Servers of db6cda1 do not send `safeOn`.
  const complete = replicas.filter(({ durableTxId }) => durableTxId >= commitTxId);
  const names = loss.safeOn.length > 0 ? loss.safeOn : complete.map(({ replicaName }) => replicaName);
  return names.join(', ') || 'NONE';
}

function followsText({ replicator, replication, role, multi, publication }: DatabaseStatus): string {
  if (publication?.source) {
    const { source, progress } = publication;
    return progress === undefined ? source : `${source} (${rowCopyProgressText(progress)})`;
  }
  if (multi?.hub) {
    return `${multi.hub} (${multi.state})`;
  }
  if (replicator !== undefined) {
    const delay = replicator.delayMs > 0 ? `, delay ${formatDuration(replicator.delayMs)}` : '';
    const missing = publication?.isIncomplete ? ', INCOMPLETE: rows are still copied' : '';
    return `${replicator.upstream} (${replicator.state}${delay}${missing})`;
  }
  if (role !== 'replica') {
    return '';
  }
  return replication === undefined ? '(no upstream)' : '(replication disabled)';
}

function databaseRow(status: DatabaseStatus): CellContent[] {
  const { database, state, tipTxId, appliedTxId, replicas } = status;
  const texts = [lagText, acksText, safeOnText, followsText].map((textOf) => textOf(status));
  const names = replicas.map(({ replicaName }) => replicaName).join(', ');
  return [database, roleText(status), state, tipTxId, appliedTxId, ...texts, names];
}

function problems(databases: readonly DatabaseStatus[]): string {
  return databases
    .flatMap(({ database, lastError, multi, publication, replicator }) =>
      [
        lastError,
        multi?.lastError,
        publication?.lastError,
        replicator?.state === 'streaming' ? undefined : replicator?.lastError,
      ].map((error) =>
        error === undefined
          ? ''
          : `${database}: ${error.message} (${error.code})\n${error.hint === '' ? '' : `  hint: ${error.hint}\n`}`,
      ),
    )
    .join('');
}

/** A table of databases, followed by their problems. */
export function databasesText(databases: readonly DatabaseStatus[]): string {
  const table = renderTable(heading, databases.map(databaseRow));
  return [table, seedingText(databases), problems(databases)].filter((part) => part !== '').join('\n');
}

/** Maximum number of databases listed as not followed. */
const maxNotes = 10;

/** The server that this node follows, and which of its databases it does not. */
function followingText(following: StatusResponse['following']): string {
  if (following === undefined) {
    return '';
  }
  const { upstream, state, lastError, leftAlone } = following;
  const reason = lastError === undefined ? '' : `: ${lastError.message} (${lastError.code})`;
  const more = leftAlone.length > maxNotes ? `not followed: ${leftAlone.length - maxNotes} more\n` : '';
  const notes =
    leftAlone
      .slice(0, maxNotes)
      .map((text) => `not followed: ${text}\n`)
      .join('') + more;
  return `follows databases of ${upstream} (${state}${reason})\n${notes}`;
}

/** When the certificate of the node expires, and why a new one is not used. */
function certificateText(certificate: StatusResponse['certificate']): string {
  if (certificate === undefined) {
    return '';
  }
  const { expiresAtMs, lastError } = certificate;
  const problem =
    lastError === undefined ? '' : `; cannot load its current files: ${lastError.message} (${lastError.code})`;
  return `TLS certificate valid until ${isoTime(expiresAtMs)}${problem}\n`;
}

function scrubRoundText(roundMs: number | undefined): string {
  return roundMs === undefined
    ? ''
    : `compares all its replicas with their upstreams every ${roundedDurationText(roundMs)}\n`;
}

/** A duration in whole seconds, or in whole minutes if it is long. */
function roundedDurationText(durationMs: number): string {
  const unitMs = durationMs < 600_000 ? 1_000 : 60_000;
  return formatDuration(Math.max(1, Math.round(durationMs / unitMs)) * unitMs);
}

/** One line each about the node, its certificate, the server that it follows and its background comparison. */
export function nodeText({
  nodeName,
  nodeId,
  version,
  commit,
  versions,
  uptimeMs,
  following,
  certificate,
  scrubRoundMs,
}: StatusResponse): string {
  const seconds = Math.round(uptimeMs / 1_000);
  const runtime = versions === undefined ? '' : `, Node.js ${versions.node}, SQLite ${versions.sqlite}`;
  const build = commit === undefined ? '' : `, commit ${commit}`;
  const node = `node ${nodeName} (${nodeId}), Quorate ${version}, up ${seconds} s${runtime}${build}\n`;
  return node + certificateText(certificate) + followingText(following) + scrubRoundText(scrubRoundMs);
}

/** The node and a table of its databases. */
export function statusText(status: StatusResponse): string {
  return `${nodeText(status)}\n${databasesText(status.databases)}`;
}

/** Warn of a full disk below this multiple of the free space that writes need. */
const scarceFactor = 4;

/** A lag in transactions, bytes and time. */
function behindText(transactions: number, bytes: number, ms: number): string {
  return `${transactions} tx, ${bytesText(bytes)}, ${Math.round(ms)} ms`;
}

/** The lag of what a replica has on disk, applied or not. */
function receivedLagText(replicator: ReplicatorStatus): string {
  const { receivedLagTransactions, receivedLagBytes, receivedLagMs } = replicator;
  return behindText(receivedLagTransactions, receivedLagBytes, receivedLagMs);
}

/** The age of what a replica with a schedule shows. */
function asOfText({ asOfMs }: RefreshStatus): string {
  return asOfMs === 0 ? 'not refreshed yet' : `as of ${isoTime(asOfMs)}`;
}

/** Positions, upstream, replicas and comparisons of a database, one per line. */
export function detailText(status: DatabaseStatus): string {
  const { term, tipTxId, durableTxId, commitTxId, appliedTxId, replicator, replicas, scrub, loss, quorum, upgrade } =
    status;
  const lines = [
    `position       term ${term}: last in log ${tipTxId}, on disk ${durableTxId}, committed ${commitTxId}, applied ${appliedTxId}`,
    ...splitLines(status),
    ...differenceLines(status),
    ...(quorum === undefined ? [] : [`writes         ${quorumText(quorum)}`]),
    ...(loss === undefined
      ? []
      : [`at risk        ${loss.summary}${isBackedUp(status) ? '; the backup has all transactions' : ''}`]),
    ...(replicator === undefined ? [] : replicatorLines(replicator)),
    ...memberLines(status),
    ...(scrub === undefined ? [] : [`compared       ${scrubText(scrub)}`]),
    ...backupLines(status),
    ...replicas.map((replica) => `followed by    ${attachedText(replica, status)}`),
    ...(upgrade === undefined
      ? []
      : [`to upgrade     ${upgrade.replicas.join(', ')}; until then, this is refused: ${upgrade.refused.join(', ')}`]),
    ...(status.changeStreams > 0 ? [`change streams ${status.changeStreams}`] : []),
  ];
  return lines.map((line) => `${line}\n`).join('');
}

/** The copies that are known to differ, and how to repair them. */
function differenceLines({ differences }: DatabaseStatus): string[] {
  if (differences === undefined) {
    return [];
  }
  const lines = differences.copies.map(
    (copy) => `COPIES DIFFER  ${differingCopyName(copy)} ${copy.message} (since ${isoTime(copy.atMs)})`,
  );
  return [...lines, `               ${differences.hint}`];
}

/** How to end that two servers accept writes to the same database. */
function splitLines({ database, otherPrimary = '' }: DatabaseStatus): string[] {
  const [, host, port] = /^(.*):(\d+)$/.exec(otherPrimary) ?? [];
  return otherPrimary === ''
    ? []
    : [
        `TWO PRIMARIES  ${otherPrimary} accepts writes, too. To follow it, and save to a file what only this server has:`,
        `               quorate database update ${database} --replication-enabled --replication-primary-host ${host} --replication-primary-port ${port} --replication-primary-username USER --replication-primary-password-file FILE`,
        `               quorate database rejoin ${database}`,
        '               To keep the history of this server, run the same on the other one, with the address of this server.',
      ];
}

/** What a member exchanges with its hub. */
function memberLines({ multi, storage }: DatabaseStatus): string[] {
  if (!multi?.hub) {
    return [];
  }
  const { hub, state, takenTxId, pendingTransactions: pending, pendingAgeMs } = multi;
  const age = pending === 0 ? '' : `, the oldest ${formatDuration(Math.ceil(pendingAgeMs / 1_000) * 1_000)} ago`;
  const { freeBytes = 0, minFreeBytes = 0 } = storage ?? {};
  return [
    `hub            ${hub}: ${state}, merged up to its transaction ${takenTxId}`,
    `pending        ${pending} transactions are not on the hub yet${age}`,
    ...(pending > 0 && freeBytes < scarceFactor * minFreeBytes
      ? [`DISK IS FILLING: the log keeps pending transactions, and only ${bytesText(freeBytes)} are free`]
      : []),
  ];
}

function quorumText({ needed, connected, missing }: ReplicaQuorum): string {
  const names = missing.length === 0 ? '' : `; missing: ${missing.join(', ')}`;
  return `need ${needed} acknowledgements; connected: ${connected}${names}`;
}

function replicatorLines(replicator: ReplicatorStatus): string[] {
  const { upstream, state, reason, upstreamTipTxId, lagTransactions, lagBytes, lagMs, retries, refresh } = replicator;
  return [
    `follows        ${upstream}: ${state}${reason === '' ? '' : ` (${reason})`}, upstream at ${upstreamTipTxId}, ${retries} reconnects`,
    ...(refresh === undefined
      ? [
          `behind         on disk ${receivedLagText(replicator)}; applied ${behindText(lagTransactions, lagBytes, lagMs)}`,
        ]
      : refreshLines(refresh)),
  ];
}

function refreshLines(refresh: RefreshStatus): string[] {
  const { schedule, nextAtMs, transfer } = refresh;
  const next = nextAtMs === 0 ? 'running now' : `next at ${isoTime(nextAtMs)}`;
  return [
    `refreshed      ${asOfText(refresh)}; ${next}; schedule: ${schedule}`,
    ...(transfer === undefined ? [] : [`transferred    ${transferText(transfer)}`]),
  ];
}

/** What was transferred and why: `changed pages, the smallest of: log 5.7 MiB, changed pages 232 KiB, file 16.3 MiB`. */
function transferText({ kind, logBytes, pagesBytes, fileBytes }: RefreshTransfer): string {
  const sizes = { log: logBytes, 'changed pages': pagesBytes, file: fileBytes };
  const known = Object.entries(sizes).flatMap(([name, bytes]) =>
    bytes === undefined ? [] : [`${name} ${bytesText(bytes)}`],
  );
  if (kind === 'log' && known.length === 1) {
    return `${known.join()}, not compared with other ways`;
  }
  const noLog = logBytes === undefined ? '; the log could not be used' : '';
  return `${kind === 'pages' ? 'changed pages' : kind}, the smallest of: ${known.join(', ')}${noLog}`;
}

function attachedText(replica: AttachedReplica, { tipTxId }: DatabaseStatus): string {
  const { replicaName, address, sentTxId, durableTxId, appliedTxId, acknowledgedAtMs } = replica;
  const behind = Math.max(0, tipTxId - appliedTxId);
  const acknowledged =
    acknowledgedAtMs === 0 ? 'nothing acknowledged yet' : `acknowledged ${isoTime(acknowledgedAtMs)}`;
  return `${replicaName} (${address}): sent ${sentTxId}, on disk ${durableTxId}, applied ${appliedTxId}, ${behind} tx behind, ${acknowledged}`;
}

function scrubText({
  running,
  rounds,
  finishedAtMs,
  durationMs,
  nextAtMs,
  periodMs,
  differences,
}: ScrubStatus): string {
  const last =
    rounds === 0
      ? 'not completed yet'
      : `${isoTime(finishedAtMs)} in ${formatDuration(durationMs)}, ${differences} differences`;
  const next = running ? 'running now' : `next at ${isoTime(nextAtMs)}`;
  return `${last}; ${next}; a full comparison every ${roundedDurationText(periodMs)}`;
}

/** Prints the status of a database. */
export function printDatabase(context: CommandContext, json: boolean, status: DatabaseStatus): void {
  context.print(json, databaseStatusJson(status), () => databasesText([status]));
}
