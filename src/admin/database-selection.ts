import type { DatabaseStatusJson } from './answers.ts';

/** A database that a command for many of them works on. */
export interface SelectedDatabase {
  readonly name: string;
  /** Changes when a restore replaces the database. Empty while it is being created. */
  readonly id: string;
  /** The name of the node that leads it; empty for the node that was asked, or if that is unknown. */
  readonly node: string;
  /** Undefined if only other nodes have it. */
  readonly sizeBytes: number | undefined;
  /** Why its schema cannot be changed here; undefined if it can. */
  readonly follows: string | undefined;
  /** Whether it has only chosen rows of other databases, and so neither their schema nor their history. */
  readonly isPartial: boolean;
}

/** The databases of a status that a filter selects, without `systemdb`, which accepts no SQL. */
export function selectDatabases(
  statuses: readonly DatabaseStatusJson[],
  isSelected: (name: string) => boolean,
): SelectedDatabase[] {
  return statuses
    .filter(({ database }) => database !== 'systemdb' && isSelected(database))
    .map((status) => ({
      name: status.database,
      id: status.databaseId,
      node: status.nodes?.primary ?? '',
      sizeBytes: status.storage?.databaseSizeBytes,
      follows: sourceOfSchema(status),
      isPartial: status.publication !== undefined,
    }));
}

function sourceOfSchema({ publication, multi, role, inGroup }: DatabaseStatusJson): string | undefined {
  if (multi?.hub) {
    return 'it gets its schema from its hub';
  }
  if (publication !== undefined) {
    return 'it gets its schema from the source of its publication';
  }
  return role === 'replica' && !inGroup ? 'it is a replica, and gets its schema from its primary' : undefined;
}
