/** What the planner knows about a cluster, and what it decides. Nodes are named by their ids. */

export interface PlannedNode {
  readonly id: string;
  /** May be empty. */
  readonly zone: string;
  /** `away`: it does not run, but keeps its copies. `lost`: it has been away for so long that its copies are replaced. */
  readonly presence: 'up' | 'away' | 'lost';
  /** What must leave this node. A node that is drained in either way gets nothing new. */
  readonly drain: 'primaries' | 'copies' | undefined;
  /** Free bytes beyond the reserve of its disk; negative if it must give up copies. */
  readonly roomBytes: number;
  /** Number of further databases that it accepts. */
  readonly roomDatabases: number;
  /** The priority as primary that it has in a group that it joins; -Infinity if it must not lead. Default: 0. */
  readonly priority?: number | undefined;
}

export interface PlannedDatabase {
  readonly name: string;
  readonly bytes: number;
  /** The nodes that have a copy. */
  readonly members: readonly string[];
  /** The node that leads it, or did so last. */
  readonly primary: string | undefined;
  /** The number of copies that it should have. `all`: one on each node. `unchanged`: nobody has asked for any number. */
  readonly copies: number | 'all' | 'unchanged';
  /** The only zones in which it may have copies. Default: any. */
  readonly zones?: readonly string[] | undefined;
  /** Nodes that must have a copy, unless they are drained or lost. */
  readonly pinnedNodes?: readonly string[] | undefined;
  /** Nodes on which another database needs it. */
  readonly linkedNodes?: readonly string[] | undefined;
  /** For each member that has left the cluster: the node that has joined under its name, if any. */
  readonly successors?: ReadonlyMap<string, string | undefined> | undefined;
  /** Nodes that cannot get a copy now, because they have not deleted their former one yet. */
  readonly excludedNodes?: readonly string[] | undefined;
  /** The priority of each member as primary; undefined for one that must not lead. Default: 0. */
  readonly priorities?: ReadonlyMap<string, number | undefined> | undefined;
  /** Whether its primary moves only to drain a node, for example because somebody has chosen it. */
  readonly isPrimaryPinned?: boolean | undefined;
  /**
   * Why it cannot be moved. `moving`: a move is running, and `members` and `primary` are its outcome. `unavailable`: too few of its members
   * run. `linked`: it exchanges rows with another database on the same nodes, so no node of the cluster gives up its copy.
   */
  readonly hold?: 'moving' | 'unavailable' | 'linked' | undefined;
}

/** From the most to the least urgent. */
export const moveReasons = ['repair', 'zones', 'drain', 'copies', 'disk', 'balance'] as const;
export type MoveReason = (typeof moveReasons)[number];

/** All changes of one database. */
export interface Move {
  readonly database: string;
  readonly reason: MoveReason;
  /** Nodes that get a copy. */
  readonly joining: readonly string[];
  /** Nodes that give up theirs. */
  readonly leaving: readonly string[];
  /** The next primary; undefined if it stays. */
  readonly primary: string | undefined;
  /** Bytes that are copied. */
  readonly bytes: number;
}

/** Why a database stays where it should not be, or with too few copies. */
export interface Obstacle {
  readonly database: string;
  /** `no-node`: no other node in its zones runs and has room. `no-primary`: no other member may lead it. */
  readonly cause: 'no-node' | 'no-primary' | 'unavailable' | 'linked';
}

export interface PlacementPlan {
  /** At most one for each database, the most urgent first. */
  readonly moves: readonly Move[];
  readonly obstacles: readonly Obstacle[];
  /** Whether nothing moves because more than a third of the nodes are away. */
  readonly isSuspended: boolean;
}
