/** The rows of a summary for databases that only other nodes have. They say only what the map shows: where the copies are, and which run. */
import type { DatabaseSummary } from '../../../proto/interface.ts';
import type { IndexedGroup } from '../../topology/placement/placement-index.ts';
import { completeCopies, elsewhereState, remoteGroups } from '../../topology/placement/remote-databases.ts';
import { type Condition, severities } from '../assess/condition.ts';
import { findingOf } from '../assess/findings.ts';
import type { ObservedNode } from '../collect/observed-node.ts';

/** A database on other nodes, at one moment. */
export interface RemoteDatabase {
  readonly database: string;
  readonly group: IndexedGroup;
  readonly condition: Condition;
}

const hint = 'See which nodes run: quorate cluster placement';

const conditions = {
  allRun: { severity: severities.fine, text: 'on other nodes', hint: '' },
  someAway: { severity: severities.atRisk, text: 'one of its nodes is away', hint },
  noMajority: { severity: severities.broken, text: 'too many of its nodes are away', hint },
} as const satisfies Record<string, Condition>;

/** The databases that only other nodes have, by name. */
export function remoteDatabases(node: ObservedNode): RemoteDatabase[] {
  const conditionOf = (group: IndexedGroup) => {
    const members = completeCopies(group);
    const away = members.filter(({ nodeId }) => node.groups?.isAlive(nodeId) === false).length;
    return away === 0 ? conditions.allRun : 2 * away < members.length ? conditions.someAway : conditions.noMajority;
  };
  return remoteGroups(node)
    .map((group) => ({ database: group.config.database, group, condition: conditionOf(group) }))
    .sort((a, b) => (a.database < b.database ? -1 : 1));
}

/** The row of such a database. Its sizes and lags are unknown, and given as 0. */
export function remoteSummary(
  { groups }: ObservedNode,
  { database, group, condition }: RemoteDatabase,
): Omit<DatabaseSummary, 'permission'> {
  return {
    database,
    role: '',
    state: elsewhereState,
    condition: findingOf(condition),
    grouped: true,
    sizeBytes: 0,
    logSizeBytes: 0,
    lagTransactions: 0,
    placements: group.config.members.map(({ nodeId, witness }) => ({
      nodeId,
      role: witness ? 'witness' : nodeId === group.primary ? 'primary' : 'replica',
      reachable: groups?.isAlive(nodeId),
      lagTransactions: 0,
    })),
  };
}
