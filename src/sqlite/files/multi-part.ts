/**
 * The *part* of a database: its role in multi-primary replication (hub or member) or in partial replication (publication or collection).
 * An ordinary database has none. The part is stored in the database's own content, so that every copy knows it.
 */
export type MultiPart =
  /** A hub merges the writes of its members, which are primaries of their own. */
  | { readonly kind: 'hub'; readonly slot: KeySlot }
  /** A member accepts writes of its clients, sends them to the hub, and gets the hub's rows. */
  | {
      readonly kind: 'member';
      readonly slot: KeySlot;
      /** Name of the hub's replica on this node. */
      readonly hub: string;
      /** Whether the member has subscribed to a publication, so that it has only some of the hub's rows and columns. */
      readonly isSubscriber: boolean;
    }
  /** A publication contains chosen rows and columns of another database on this node, and accepts no writes of clients. */
  | { readonly kind: 'publication'; readonly source: string }
  /** A collection combines tables of several databases. `sources` are the names that it gives them, not names of databases. */
  | { readonly kind: 'collection'; readonly sources: readonly string[] };

/** A number from 0 to 63 that is different for each primary. It selects the blocks from which that primary assigns automatic keys. */
type KeySlot = number;

/** Name of the replica of the hub on the nodes of a member. */
export function hubReplicaNameOf(database: string): string {
  return `${database}-hub`;
}

/** Name of the database on this node from which a member or publication takes its rows; undefined for others. */
export function sourceDatabaseNameOf(part: MultiPart | undefined): string | undefined {
  return part?.kind === 'member' ? part.hub : part?.kind === 'publication' ? part.source : undefined;
}

/** Names of the sources of a collection; undefined for others. */
export function collectionSourcesOf(part: MultiPart | undefined): readonly string[] | undefined {
  return part?.kind === 'collection' ? part.sources : undefined;
}

/** Whether a database has only some rows and columns of another one, or of several. */
export function isPartial(part: MultiPart | undefined): boolean {
  return part?.kind === 'member' ? part.isSubscriber : part !== undefined && part.kind !== 'hub';
}

/** A publication contains its own definition in this table. */
export const publicationTable = 'quorate_publication';
