/**
 * The role of a database in multi-primary replication or in a publication; an ordinary database has none. The role is stored in the
 * database's own content, from which `partIn` reads it.
 */
export type MultiPart =
  /** It merges the writes of its members. */
  | { readonly kind: 'hub'; readonly slot: Slot }
  /** Its clients write to it, and it exchanges rows with the hub. */
  | {
      readonly kind: 'member';
      readonly slot: Slot;
      /** Name of the hub's replica on this node. */
      readonly hub: string;
      /** It has subscribed to a publication, so it has only a part of the hub. */
      readonly isSubscriber: boolean;
    }
  /** It contains a part of another database on this node, and accepts no writes of clients. */
  | { readonly kind: 'publication'; readonly source: string }
  /** It contains parts of several databases. `sources` are the names that the collection gives them, not names of databases. */
  | { readonly kind: 'collection'; readonly sources: readonly string[] };

/** Each primary has its own slot, from 0 to 63, for the keys that it assigns. */
type Slot = number;

/** Name of the replica of the hub on the nodes of a member. */
export function hubNameOf(database: string): string {
  return `${database}-hub`;
}

/** Name of the database on this node from which it takes its rows; undefined if there is none, or several. */
export function sourceOf(part: MultiPart | undefined): string | undefined {
  return part?.kind === 'member' ? part.hub : part?.kind === 'publication' ? part.source : undefined;
}

/** Names of the sources of a collection; undefined for others. */
export function sourcesOf(part: MultiPart | undefined): readonly string[] | undefined {
  return part?.kind === 'collection' ? part.sources : undefined;
}

/** Whether a database has only a part of another one, or of several. */
export function isPartial(part: MultiPart | undefined): boolean {
  return part?.kind === 'member' ? part.isSubscriber : part !== undefined && part.kind !== 'hub';
}
