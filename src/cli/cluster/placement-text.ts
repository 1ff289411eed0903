/** Formats how databases are spread over a cluster: what each machine has, the planned moves, and the obstacles, which keep a move from happening. */
import {
  placementCopiesText,
  placementMovesText,
  placementPauseText,
  placementStateText,
} from '../../admin/interface.ts';
import { formatDuration } from '../../config/interface.ts';
import { bytesText, namesText } from '../../node/interface.ts';
import type { NodePlacement, PlacementMove, PlacementPlan, PlacementStatus } from '../../proto/interface.ts';
import { type CellContent, renderTable } from '../terminal/text-table.ts';

/** Maximum number of moves in a table. JSON has more. */
const maxShownMoves = 20;

/** The settings, the table of the machines, and what is still to be done. */
export function placementText(status: PlacementStatus): string {
  const { repairAfterMs, nodes, runningMoves, plan } = status;
  const settings = `${placementCopiesText(status)}; repair after ${formatDuration(repairAfterMs)}\n`;
  const moves = `moves: ${runningMoves.length} running, ${planSizeText(plan)}\n`;
  return `${settings}\n${placementTable(nodes)}\n${moves}${hindrancesText(status)}`;
}

/** One row for each machine, those that do not run first. */
export function placementTable(nodes: readonly NodePlacement[], maxRows = nodes.length): string {
  const isUp = ({ presence }: NodePlacement) => Number(presence === 'up');
  const sorted = nodes.toSorted((a, b) => isUp(a) - isUp(b) || (a.name < b.name ? -1 : 1));
  const rowOf = (node: NodePlacement): CellContent[] => [
    node.name,
    node.zone,
    placementStateText(node),
    node.copies,
    node.primaries,
    { text: node.bytes === undefined ? '' : bytesText(node.bytes), align: 'right' },
    placementMovesText(node),
  ];
  const heading = ['node', 'zone', 'state', 'databases', 'primaries', 'bytes', 'moves'];
  return renderTable(heading, sorted.slice(0, maxRows).map(rowOf));
}

/** The answer to a dry run: the moves that would follow, with their bytes. */
export function dryRunText(status: PlacementStatus): string {
  const { moves = [], moveCount = 0 } = status.plan ?? {};
  const shown = moves.slice(0, maxShownMoves);
  const heading = ['database', 'reason', 'to', 'from', 'new primary', 'bytes'];
  const table = shown.length === 0 ? '' : renderTable(heading, shown.map(moveRow));
  const more = moveCount > shown.length ? `${moveCount - shown.length} more moves\n` : '';
  return `${table}${more}dry run, nothing was changed; moves: ${planSizeText(status.plan)}\n${hindrancesText(status)}`;
}

function moveRow({ database, reason, joining, leaving, primary, bytes }: PlacementMove): CellContent[] {
  return [
    database,
    reason,
    joining.join(', '),
    leaving.join(', '),
    primary,
    { text: bytesText(bytes), align: 'right' },
  ];
}

/** How many moves a plan has, and how much they copy. */
export function planSizeText(plan: PlacementPlan | undefined): string {
  const { moveCount = 0, bytes = 0 } = plan ?? {};
  return `${moveCount} planned, ${bytesText(bytes)} to copy`;
}

/** What each cause of an obstacle means, and its remedy. */
const obstacleTexts: Readonly<Record<string, string>> = {
  'no-node':
    'no other node in the allowed zones runs and has room. Add a machine, free a disk, raise --max-databases, or change the --zones or --copies of the database. To see those: quorate database placement NAME',
  'no-primary':
    'no other member may become primary. Start the other members, end their drains, or add a copy: quorate database placement NAME --copies N',
  unavailable:
    'too few members run. Start them. If they are lost for good: quorate cluster remove NODE --force, which may lose writes',
  linked:
    'publications and multi-primary databases stay with their sources. Move them by hand: quorate group join NAME on the new node, then quorate group leave NAME on the old one',
};

/** Why no move starts, and a line for each kind of obstacle, with their remedies; empty if nothing is in the way. */
export function hindrancesText(status: PlacementStatus): string {
  const { obstacles = [], obstacleCount = 0 } = status.plan ?? {};
  const lines = [...Map.groupBy(obstacles, ({ cause }) => cause)].map(
    ([cause, some]) =>
      `cannot place ${namesText(some.map(({ database }) => database))}: ${obstacleTexts[cause] ?? cause}`,
  );
  const more = obstacleCount > obstacles.length && `${obstacleCount - obstacles.length} more cannot be placed`;
  return [placementPauseText(status), ...lines, more].flatMap((line) => (line ? `${line}\n` : [])).join('');
}
