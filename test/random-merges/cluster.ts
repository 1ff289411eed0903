import type { Result } from './content.ts';
import type { MemberName, NodeName } from './history.ts';

export interface Committed {
  readonly txId: number;
  /** One for each statement. */
  readonly results: readonly Result[];
}

/** What a member does while it is connected. */
export interface Connection {
  /** It sends its transactions up to this one; undefined for none. */
  readonly throughTxId: number | undefined;
  /** Whether it then takes the hub's rows. */
  readonly takes: boolean;
  readonly isSlow: boolean;
}

/** A hub and its members, in one process or as servers. Members reach the hub only during `connect`. */
export interface Cluster {
  /** Runs one transaction, at a later time than all before it. Undefined if it violates a constraint. */
  transact(node: NodeName, statements: readonly string[]): Promise<Committed | undefined>;
  /** Runs one transaction on the hub, without foreign keys. */
  migrate(statements: readonly string[]): Promise<void>;
  query(node: NodeName, queries: readonly string[]): Promise<readonly Result[]>;
  /** Makes the hub's database a hub, and gives each member a copy. */
  join(): Promise<void>;
  /** Returns false if the member reports that the hub refuses it. */
  connect(member: MemberName, connection: Connection): Promise<boolean>;
  restart(node: NodeName): Promise<void>;
  /** Copies the files of a member. */
  copy(member: MemberName): Promise<void>;
  /** Puts the last copy back. */
  restore(member: MemberName): Promise<void>;
}
