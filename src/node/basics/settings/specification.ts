/**
 * Classifies a database, and derives from its kind what may be done with it.
 *
 * A publication has chosen rows of another database, and a collection the rows of several; a database's `part` is its role as one of these
 * four.
 */
import type { DatabaseSettings, Upstream } from '../../../database/interface.ts';
import type { SourceRequest } from '../../../proto/interface.ts';
import { isPartial, type MultiPart } from '../../../sqlite/interface.ts';
import { thisNodeHost } from './follow-settings.ts';

/**
 * What a database is on this node. Primaries that exchange rows with other databases have a kind of their own. The settings of an `unknown`
 * one cannot be read.
 */
export type DatabaseKind = 'primary' | MultiPart['kind'] | 'replica' | 'unknown';

interface SpecificationInput {
  readonly name: string;
  /** Undefined if they cannot be read. */
  readonly settings: DatabaseSettings | undefined;
  /** For a primary: its role in multi-primary replication or publications, as stored in its content. */
  readonly part?: MultiPart | undefined;
  /** For a replica: whether it has only a part of another database. */
  readonly isPartial?: boolean | undefined;
}

/**
 * The kind of a database on this node, derived from its settings and its content, whether it is open or not. All rules that depend on the
 * kind are getters here; callers should use them instead of testing `kind`.
 */
export class DatabaseSpecification {
  readonly name: string;
  readonly settings: DatabaseSettings | undefined;
  readonly kind: DatabaseKind;
  /** With which databases a primary exchanges rows; undefined for none. */
  readonly part: MultiPart | undefined;
  /** Whether it has only a part of another database, or of several. */
  readonly isPartial: boolean;

  constructor({ name, settings, part, isPartial: isPartialReplica = false }: SpecificationInput) {
    this.name = name;
    this.settings = settings;
    const { role = 'unknown' } = settings ?? {};
    this.part = role === 'primary' ? part : undefined;
    this.kind = this.part?.kind ?? role;
    this.isPartial = role === 'primary' ? isPartial(part) : isPartialReplica;
  }

  /** Whether its group decides who is primary, whom the others follow, and when all members close or delete it. */
  get isInGroup(): boolean {
    return this.settings?.group !== undefined;
  }

  /** Whether this node or its group has the original, which is written and restored here. Others are copies. */
  get isOriginal(): boolean {
    return this.settings?.role === 'primary' || this.isInGroup;
  }

  /**
   * Whether the backup locations of this node apply to it. They do not to a replica of another database of this node, whose original they
   * cover, nor to the outdated copy of a former member of a group.
   */
  get hasBackupOfNode(): boolean {
    const isLocalReplica = this.settings?.replication.upstream?.host === thisNodeHost;
    return this.isOriginal || (this.kind === 'replica' && !isLocalReplica && this.settings?.hasLeftGroup !== true);
  }

  /** The database that it follows with a replicator of its own. */
  get upstream(): Upstream | undefined {
    const { enabled, upstream } = this.settings?.replication ?? {};
    return enabled ? upstream : undefined;
  }

  /** Whether it is a replica with neither a group nor an upstream, as a former member of a group is. */
  get isDetached(): boolean {
    return this.kind === 'replica' && !this.isInGroup && this.settings?.replication.upstream === undefined;
  }

  /** Whether an external replicator can feed it. */
  get acceptsExternalReplicator(): boolean {
    return this.settings?.role === 'replica' && !this.settings.replication.enabled;
  }

  /** Whether clients can write to it here. Their writes may be forwarded to the primary. */
  get acceptsWrites(): boolean {
    const { forwardWrites = false, upstream } = this.settings?.replication ?? {};
    return this.isOriginal || (forwardWrites && upstream !== undefined);
  }

  /** Whether a group can be created for it. The other nodes of the group would not have the sources of a collection. */
  get mayCreateGroup(): boolean {
    return this.settings?.role === 'primary' && !this.isInGroup && this.kind !== 'collection';
  }

  /** Whether rows can be lost with this node. Those of a publication are also in its source. */
  get hasOwnRows(): boolean {
    return ['primary', 'hub', 'member'].includes(this.kind);
  }

  /** Whether all its copies can be repaired from one of them. Rows that the log of a hub or a member lacks are also missing elsewhere. */
  get mayRepairCopies(): boolean {
    return this.kind !== 'hub' && this.kind !== 'member';
  }

  /** Whether it has work even while nobody uses it, so that it must stay open. */
  get isAlwaysActive(): boolean {
    const isExchanging = this.kind === 'hub' || this.sources.length > 0;
    return isExchanging || this.settings?.replication.snapshotSchedule !== undefined;
  }

  /** Names of the databases on this node that it takes its rows from, and which must stay for it. */
  get sources(): readonly string[] {
    const { part } = this;
    switch (part?.kind) {
      case 'member':
        return [part.hub];
      case 'publication':
        return [part.source];
      case 'collection':
        return part.sources.map((source) => sourceDatabaseOf({ database: this.name, source }));
      default:
        return [];
    }
  }
}

/** Name of the database on the same node from which a source is collected. */
export function sourceDatabaseOf({ database, source }: SourceRequest): string {
  return `${database}-${source}`;
}
