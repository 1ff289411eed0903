/** The words in which the command line and the dashboard describe how databases are spread over the nodes of a cluster. */
import type { NodePlacement, PlacementStatus } from '../proto/interface.ts';

/** Whether a node runs, and how far its drain is. */
export function placementStateText(node: NodePlacement): string {
  const { presence, drain, copies, primaries, builtInPrimaries, outgoing, roomBytes = 0, keptCopies } = node;
  const leads = primaries + builtInPrimaries > 0;
  const drainTexts: Readonly<Record<string, string>> = {
    primaries: leads ? 'draining primaries' : 'primaries drained',
    copies: leads || copies + outgoing > 0 ? 'draining' : 'drained',
  };
  const kept = keptCopies.length > 0 && `${keptCopies[0]}${keptCopies.length > 1 ? ' and others' : ''} set aside`;
  return [presence, drainTexts[drain], roomBytes < 0 && 'disk nearly full', kept].filter(Boolean).join(', ');
}

/** The copies that a node is getting and giving up; empty if there are none. */
export function placementMovesText({ incoming, outgoing }: NodePlacement): string {
  return [incoming > 0 && `${incoming} in`, outgoing > 0 && `${outgoing} out`].filter(Boolean).join(', ');
}

/** The number of databases, and of the copies that each should have. */
export function placementCopiesText({ databases, copies }: PlacementStatus): string {
  const where = copies === 0 ? 'every node' : copies === 1 ? 'one node' : `${copies} nodes`;
  return `${databases} ${databases === 1 ? 'database' : 'databases'}, by default on ${where}`;
}

const pauseTexts: Readonly<Record<string, string>> = {
  paused: 'Moves are paused. To continue: quorate cluster placement --resume',
  'earlier-version':
    'No move starts while a node has an earlier version or no node lease. Upgrade it, and start it without --no-node-lease.',
  'nodes-away':
    'No move starts while more than a third of the nodes are away. Start them, or remove those that are lost: quorate cluster remove NAME',
  settling: 'Moves start in a few seconds, because a node has just started.',
};

/** Why no move starts, with the remedy; empty if moves start. */
export function placementPauseText({ pauseReason }: PlacementStatus): string {
  return pauseTexts[pauseReason] ?? pauseReason;
}
