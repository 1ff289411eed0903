import {
  agreementProblem,
  type Condition,
  conditionOf,
  type NodeView,
  nodeViews,
  roleText,
  severities,
  spareVoters,
  versionProblems,
} from '../../node/interface.ts';
import type { DatabaseStatus, EtcdMember, Finding, Group, StatusResponse } from '../../proto/interface.ts';
import { backupsLine } from '../backup/backup-text.ts';
import { lostText, upgradeText } from '../groups/group-text.ts';
import { type CellContent, cellOf, displayWidth, renderTable, truncateToWidth } from '../terminal/text-table.ts';
import { nodeText, safeOnText } from './status-text.ts';

/** How many databases and nodes are listed without `--all`. */
const defaultLines = 20;

/** Columns of a line on a wide terminal. */
const lineWidth = 100;

export interface OverviewSize {
  /** Of the terminal; Infinity for a pipe, into which every line is written whole. */
  readonly columns: number;
  /** Maximum number of lines. If undefined, up to `defaultLines` databases are listed. */
  readonly rows?: number | undefined;
  /** Whether to list all databases. */
  readonly all?: boolean;
}

interface Rated {
  readonly status: DatabaseStatus;
  readonly condition: Condition;
}

interface Cluster {
  readonly status: StatusResponse;
  readonly groups: readonly Group[];
  /** Members of the etcd that the nodes run; empty if they run none. */
  readonly etcd: readonly EtcdMember[];
}

/** A summary of the node, followed by the nodes of its cluster and its databases, those with problems first. */
export function overviewText({ status, groups, etcd }: Cluster, size: OverviewSize): string {
  const byName = new Map(groups.map((group) => [group.database, group]));
  const rated = status.databases.map(
    (one): Rated => ({ status: one, condition: conditionOf(one, byName.get(one.database)) }),
  );
  rated.sort((a, b) => b.condition.severity - a.condition.severity || (a.status.database < b.status.database ? -1 : 1));
  const nodes = nodeViews(status, groups);
  const idle = rated.filter((one) => one.status.state === 'idle').length;
  const number = idle === 0 ? rated.length : `${rated.length}, of which ${idle} idle`;
  const cluster = [
    summaryLine('nodes', nodesText(nodes), size),
    summaryLine('etcd', etcdText(agreementProblem(etcd, nodes.length)), size),
    summaryLine('to remove', spareVoters(etcd) < 0 ? '' : lostText(groups, etcd.length > 0), size),
    summaryLine('to upgrade', upgradeText(groups), size),
    versionWarnings(nodes, size),
  ].join('');
  const summary = `${nodeText(status)}${cluster}databases  ${number}: ${countsText(rated)}\n${backupsLine(status.databases)}`;
  const head = `${summary}\n${nodes.length > 1 ? `${nodesTable(nodes, size)}\n` : ''}`;
  return head + databasesPart(rated, { ...size, rows: size.rows && size.rows - linesOf(head) });
}

/** A line for each version that differs between the nodes or is unknown, followed by the remedy for the first. */
export function versionWarnings(nodes: readonly NodeView[], size: OverviewSize): string {
  const problems = versionProblems(nodes);
  const lines = problems.map(({ text }) => summaryLine('WARNING', text, size));
  return lines.join('') + summaryLine('', problems[0]?.hint ?? '', size);
}

function etcdText(problem: Finding | undefined): string {
  return problem === undefined ? '' : `${problem.text}. ${problem.hint}`.trim();
}

function linesOf(text: string): number {
  return text.split('\n').length - 1;
}

function countsText(rated: readonly Rated[]): string {
  const count = (severity: Condition['severity']) =>
    rated.filter(({ condition }) => condition.severity === severity).length;
  const parts: readonly (readonly [number, string])[] = [
    [count(severities.broken), 'with problems'],
    [count(severities.atRisk), 'at risk'],
    [count(severities.busy), 'busy'],
    [count(severities.fine), 'fine'],
  ];
  return parts
    .filter(([number]) => number > 0)
    .map(([number, what]) => `${number} ${what}`)
    .join(', ');
}

function summaryLine(label: string, text: string, { columns }: OverviewSize): string {
  return text === '' ? '' : `${truncateToWidth(label.padEnd(11) + text, widthOf(columns))}\n`;
}

function nodesText(nodes: readonly NodeView[]): string {
  const lost = nodes.filter(({ reachable }) => reachable === false).map(({ name }) => name);
  const isKnown = nodes.every(({ reachable }) => reachable !== undefined);
  const rest = lost.length > 0 ? `: ${lost.length} UNREACHABLE: ${lost.join(', ')}` : isKnown ? ': all reachable' : '';
  return nodes.length === 1 ? '' : `${nodes.length}${rest}`;
}

const nodeHeading = ['node', 'state', 'primary of', 'replica of', 'lag', 'version', 'Node.js', 'SQLite'];

function nodesTable(nodes: readonly NodeView[], { columns, all = false }: OverviewSize): string {
  const sorted = nodes.toSorted((a, b) => Number(a.reachable !== false) - Number(b.reachable !== false));
  const shown = all ? sorted : sorted.slice(0, defaultLines);
  const rows = shown.map(
    ({ name, isSelf, reachable, version, versions, primaryOf, replicaOf, lagTransactions }): CellContent[] => [
      shortName(name),
      isSelf ? 'this node' : reachable === undefined ? '' : reachable ? 'reachable' : 'UNREACHABLE',
      primaryOf,
      replicaOf,
      { text: reachable ? `${lagTransactions} tx` : '', align: 'right' },
      version,
      versions?.node ?? '',
      versions?.sqlite ?? '',
    ],
  );
  const more = nodes.length > shown.length ? `${nodes.length - shown.length} more nodes; --all shows them\n` : '';
  return fittedTable(nodeHeading, rows, columns) + more;
}

const databaseHeading = ['database', 'role', 'lag', 'safe on', 'condition'];

function databasesPart(rated: readonly Rated[], { columns, rows, all = false }: OverviewSize): string {
  // Four lines are taken by the heading, its rule, the summary of the rest, and the cursor.
  const room = rows === undefined ? (all ? rated.length : defaultLines) : Math.max(1, rows - 4);
  const shown = rated.slice(0, room);
  const rest = rated.slice(room);
  const more = rest.length === 0 ? '' : `${rest.length} more: ${countsText(rest)}; --all shows them\n`;
  return fittedTable(databaseHeading, shown.map(databaseRow), columns) + more;
}

function databaseRow({ status, condition }: Rated): CellContent[] {
  return [
    shortName(status.database),
    roleText(status),
    { text: lagText(status), align: 'right' },
    truncateToWidth(safeOnText(status), holdersWidth),
    condition.text.replaceAll(/\s+/g, ' '),
  ];
}

/** With a schedule, the lag in transactions is unknown between two refreshes. */
function lagText({ replicator, publication }: DatabaseStatus): string {
  if (publication?.source) {
    return `${publication.lagTransactions} tx`;
  }
  return replicator === undefined || replicator.refresh !== undefined ? '' : `${replicator.lagTransactions} tx`;
}

/** Maximum width of a name, and of the column `safe on`. */
const nameLength = 36;
const holdersWidth = 15;

/** Shortens a long name in the middle, because the ends of similar names often differ. */
function shortName(name: string): string {
  const half = nameLength / 2;
  return name.length <= nameLength ? name : `${name.slice(0, half)}…${name.slice(1 - half)}`;
}

function widthOf(columns: number): number {
  return Number.isFinite(columns) ? Math.min(columns, lineWidth) : columns;
}

/** A table no wider than `columns`, whose last column is cut off where it must be. */
function fittedTable(heading: readonly string[], contents: readonly CellContent[][], columns: number): string {
  const rows = contents.map((row) => row.map(cellOf));
  const last = heading.length - 1;
  const others = heading.slice(0, last).map((title, column) => {
    const widths = rows.map((row) => displayWidth(row[column]?.text ?? ''));
    return Math.max(displayWidth(title), ...widths) + 2;
  });
  const rest = widthOf(columns) - others.reduce((sum, width) => sum + width, 0);
  const cut = rows.map((row) =>
    row.map((cell, column) =>
      column < last ? cell : { ...cell, text: truncateToWidth(cell.text, Math.max(1, rest)) },
    ),
  );
  return renderTable(heading, cut);
}
