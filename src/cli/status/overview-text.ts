import { placementCopiesText, placementPauseText } from '../../admin/interface.ts';
import {
  type Assessment,
  assessCluster,
  type ClusterDescription,
  type Condition,
  extensionProblems,
  type NodeView,
  type RatedDatabase,
  roleText,
  severities,
  versionProblems,
} from '../../node/interface.ts';
import type { DatabaseStatus, PlacementStatus } from '../../proto/interface.ts';
import { backupsLine } from '../backup/backup-text.ts';
import { placementTable } from '../cluster/placement-text.ts';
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

/** Columns of the labels of the summary. */
const labelWidth = 11;

/** Rows of a screen that the outlook leaves to the rest. */
const reservedRows = 20;

/** A summary of the node, followed by the nodes of its cluster and its databases, those with problems first. */
export function overviewText(description: ClusterDescription, size: OverviewSize): string {
  const { status, groups } = description;
  const prediction = assessCluster(description);
  const { rated, nodes, coordinatorProblems } = prediction;
  const canRemove = coordinatorProblems.every(({ level }) => level !== 'broken');
  const idle = rated.filter((one) => one.status.state === 'idle').length;
  const number = idle === 0 ? rated.length : `${rated.length}, of which ${idle} idle`;
  const running = nodes.filter(({ reachable }) => reachable).map(({ name }) => name);
  const cluster = [
    outlookLines(prediction, size),
    summaryLine('nodes', nodesText(nodes), size),
    ...coordinatorProblems.map(({ text }) => summaryLine('WARNING', text, size)),
    summaryLine('to remove', canRemove ? lostText(groups, prediction.removal, running) : '', size),
    summaryLine('to upgrade', upgradeText(groups), size),
    versionWarnings(nodes, size),
    extensionWarning(status, size),
  ].join('');
  const summary = `${nodeText(status)}${cluster}databases  ${number}: ${countsText(rated)}\n${backupsLine(status.databases)}`;
  const placement = description.survey?.placement?.status;
  const tables = nodes.length > 1 ? `${nodesTable(nodes, size, { withCounts: placement === undefined })}\n` : '';
  const head = `${summary}\n${tables}${placement === undefined ? '' : placementPart(placement, size)}`;
  return head + databasesPart(rated, { ...size, rows: size.rows && size.rows - linesOf(head) });
}

/** What each node has in a cluster that spreads its databases. */
function placementPart(placement: PlacementStatus, size: OverviewSize): string {
  const { nodes } = placement;
  const shown = size.all ? nodes.length : defaultLines;
  const more = nodes.length > shown ? `${nodes.length - shown} more nodes; --all shows them\n` : '';
  const lines =
    summaryLine('cluster', placementCopiesText(placement), size) +
    summaryLine('moves', placementPauseText(placement), { columns: Number.POSITIVE_INFINITY });
  return `${lines}${placementTable(nodes, shown)}${more}\n`;
}

/** A line for each version that differs between the nodes or is unknown, followed by the remedy for the first. */
export function versionWarnings(nodes: readonly NodeView[], size: OverviewSize): string {
  const problems = versionProblems(nodes);
  const lines = problems.map(({ text }) => summaryLine('WARNING', text, size));
  return lines.join('') + summaryLine('', problems[0]?.hint ?? '', size);
}

/** The problem and its remedy, if the node lacks the extension. */
export function extensionWarning(status: ClusterDescription['status'], size: OverviewSize): string {
  return extensionProblems(status)
    .map(({ text, hint }) => summaryLine('WARNING', text, size) + summaryLine('', hint, size))
    .join('');
}

/** The outlook in whole statements, and the next step. A command that is cut off is useless, so the terminal wraps that one. */
function outlookLines({ outlook, advice }: Assessment, size: OverviewSize): string {
  const lines: string[] = [];
  for (const { text } of outlook) {
    const joined = `${lines.at(-1)}; ${text}`;
    const fits = lines.length > 0 && labelWidth + joined.length <= widthOf(size.columns);
    lines.splice(fits ? -1 : lines.length, 1, fits ? joined : text);
  }
  const all = [
    ...lines.map((line, index) => summaryLine(index === 0 ? 'outlook' : '', line, size)),
    summaryLine('to do', advice.replaceAll(/\s+/g, ' '), { columns: Number.POSITIVE_INFINITY }),
  ];
  return all.slice(0, size.rows && Math.max(0, size.rows - reservedRows)).join('');
}

function linesOf(text: string): number {
  return text.split('\n').length - 1;
}

function countsText(rated: readonly RatedDatabase[]): string {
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
  return text === '' ? '' : `${truncateToWidth(label.padEnd(labelWidth) + text, widthOf(columns))}\n`;
}

function nodesText(nodes: readonly NodeView[]): string {
  const lost = nodes.filter(({ reachable }) => reachable === false).map(({ name }) => name);
  const isKnown = nodes.every(({ reachable }) => reachable !== undefined);
  const rest = lost.length > 0 ? `: ${lost.length} UNREACHABLE: ${lost.join(', ')}` : isKnown ? ': all reachable' : '';
  return nodes.length === 1 ? '' : `${nodes.length}${rest}`;
}

/** @param withCounts whether to count databases. The counts cover only those that a node shares with this one */
function nodesTable(
  nodes: readonly NodeView[],
  { columns, all = false }: OverviewSize,
  { withCounts }: { readonly withCounts: boolean },
): string {
  const sorted = nodes.toSorted((a, b) => Number(a.reachable !== false) - Number(b.reachable !== false));
  const shown = all ? sorted : sorted.slice(0, defaultLines);
  const rows = shown.map(
    ({ name, isSelf, reachable, version, versions, primaryOf, replicaOf, lagTransactions }): CellContent[] => [
      shortName(name),
      isSelf ? 'this node' : reachable === undefined ? '' : reachable ? 'reachable' : 'UNREACHABLE',
      ...(withCounts ? [primaryOf, replicaOf] : []),
      { text: reachable ? `${lagTransactions} tx` : '', align: 'right' },
      version,
      versions?.node ?? '',
      versions?.sqlite ?? '',
    ],
  );
  const more = nodes.length > shown.length ? `${nodes.length - shown.length} more nodes; --all shows them\n` : '';
  const counts = withCounts ? ['primary of', 'replica of'] : [];
  return fittedTable(['node', 'state', ...counts, 'lag', 'version', 'Node.js', 'SQLite'], rows, columns) + more;
}

const databaseHeading = ['database', 'role', 'lag', 'safe on', 'condition'];

function databasesPart(rated: readonly RatedDatabase[], { columns, rows, all = false }: OverviewSize): string {
  // Four lines are taken by the heading, its rule, the summary of the rest, and the cursor.
  const room = rows === undefined ? (all ? rated.length : defaultLines) : Math.max(1, rows - 4);
  const shown = rated.slice(0, room);
  const rest = rated.slice(room);
  const more = rest.length === 0 ? '' : `${rest.length} more: ${countsText(rest)}; --all shows them\n`;
  return fittedTable(databaseHeading, shown.map(databaseRow), columns) + more;
}

function databaseRow({ status, condition }: RatedDatabase): CellContent[] {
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
