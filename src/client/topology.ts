import { QuorateError } from '../errors/interface.ts';
import type { MemberView, Topology } from './types.ts';

/** View of the cluster that one node reports; see docs/http.md. */
export interface NodeView extends Topology {
  readonly nodeId: string;
  /** Empty if the node does not know it yet. */
  readonly databaseId: string;
  /** Whether this replica takes writes, because the primary has another name for the database. Earlier servers do not report it. */
  readonly standsForPrimary?: boolean;
  /** False if the node only passes requests on to the members. Default true. */
  readonly hasCopy?: boolean;
  /** Whether the primary is elected, so that a former one refuses writes. Earlier servers do not report it. */
  readonly hasElections?: boolean;
  /** Whether the node is passing its role on, and will soon know its successor. Earlier servers do not report it. */
  readonly isSwitchingOver?: boolean;
}

export const noTopology: Topology = { term: 0, primary: null, members: [] };

/** @throws QuorateError PROTOCOL_ERROR */
export function nodeViewOf(answer: unknown): NodeView {
  const view = answer as Partial<NodeView>;
  const isView = typeof view.nodeId === 'string' && typeof view.term === 'number' && Array.isArray(view.members);
  if (!isView) {
    throw new QuorateError('PROTOCOL_ERROR', 'a node returned an invalid cluster view');
  }
  return view as NodeView;
}

/**
 * Merges the views of several nodes. The primary is the one with the highest term; on a tie, a node that claims to be primary
 * itself wins. For each member, its own view wins, then that of the primary.
 */
export function mergeViews(views: readonly NodeView[]): Topology {
  const ranked = views
    .filter(({ primary }) => primary !== null)
    .sort((a, b) => b.term - a.term || Number(claimsIt(b)) - Number(claimsIt(a)));
  const [best] = ranked;
  const members = new Map<string, MemberView>();
  for (const view of [...views.filter((other) => other !== best), ...(best === undefined ? [] : [best])]) {
    for (const member of view.members) {
      members.set(member.nodeId, { ...members.get(member.nodeId), ...known(member) });
    }
  }
  for (const { nodeId, members: reported } of views) {
    const own = reported.find((member) => member.nodeId === nodeId);
    if (own !== undefined) {
      members.set(nodeId, { ...members.get(nodeId), ...known(own) });
    }
  }
  const primary = best?.primary ?? null;
  const list = [...members.values()].map((member) => withRole(member, primary));
  return { term: best?.term ?? 0, primary, members: list.sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1)) };
}

function claimsIt({ nodeId, primary }: NodeView): boolean {
  return nodeId === primary;
}

/** An unknown address must not overwrite one that another view knows. */
function known(member: MemberView): MemberView {
  const { httpUrl, ...rest } = member;
  return (httpUrl === null ? rest : member) as MemberView;
}

/** A node that still considers itself primary of an older term is a replica. */
function withRole(member: MemberView, primary: string | null): MemberView {
  const role = member.nodeId === primary ? 'primary' : member.role === 'primary' ? 'replica' : member.role;
  return { ...member, httpUrl: member.httpUrl ?? null, role };
}
