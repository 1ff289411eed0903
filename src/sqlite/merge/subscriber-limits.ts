/**
 * A subscriber that writes is a copy of a publication whose transactions the hub merges. The hub does not trust it: it checks each of its
 * rows against the publication before and after merging it, and redacts conflicts so that they reveal nothing unpublished.
 */
import { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import type { CapturedRows, MergeConnection } from '../apply/captured-rows.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { readableValues } from '../encoding/row-image.ts';
import { keysOfChange, type RecordHistory } from '../operations/row-changes.ts';
import { rowIdentityOf, type TableChange } from '../operations/row-identity.ts';
import { PublishedRows, resolvePublishedTables, type SourceTable } from '../publications/published-schema.ts';
import { conflictTagOf, isReservedChange, type SubscriberScope } from '../publications/subscribers.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { ownedRowConditions } from './client-rules.ts';
import { type Conflict, writtenValuesOf } from './conflict-log.ts';
import { SchemaTranslator } from './schema-translator.ts';

/** Why a subscriber may not write a row. A `hidden` row is not published, and must look to the subscriber as if it did not exist. */
type Refusal = 'hidden' | 'publication';

interface RowLocation {
  readonly table: TableShape;
  readonly key: readonly StoredValue[];
}

/** Rules of conflicts that reveal nothing about the hub, so that subscribers may see them. */
const visibleRules = /^(later|earlier|together|sum|min|max|update-wins|deleted|rebuilt|publication)$/;

/** Conflicts in rows, columns or tables that may not be published. Only the hub shows them. */
const hiddenRules: ReadonlySet<string> = new Set(['foreign key', 'schema', 'dropped column', 'not published']);

/**
 * Limits what the hub merges of a subscriber to the published rows and columns, and keeps everything else out of the conflicts that
 * subscribers see.
 */
export class SubscriberLimits {
  readonly #connection: MergeConnection;
  readonly #scope: SubscriberScope;
  /** Translates the records of subscribers, using only published tables and columns. */
  readonly schemas: SchemaTranslator;
  #schema: SchemaSnapshot | undefined;
  #tables: readonly SourceTable[] = [];
  #publishedRows: PublishedRows;
  /** Conditions for the rows that the subscriber owns, by table. */
  #ownedRowConditions: ReadonlyMap<string, string> = new Map();
  /** The rows that the current transaction writes. */
  readonly #writtenRows = new Map<string, RowLocation>();
  readonly #refusedRows = new Map<string, Refusal>();

  /** @param scopeJson a `SubscriberScope` as JSON */
  constructor(connection: MergeConnection, history: RecordHistory, scopeJson: string) {
    this.#connection = connection;
    this.#scope = JSON.parse(scopeJson) as SubscriberScope;
    this.#publishedRows = new PublishedRows(connection.db, []);
    this.schemas = new SchemaTranslator(connection, history, {
      table: (name) => this.#shapeOf(name),
      definition: (name, hash) => this.#scope.schemas[String(hash)]?.[name],
    });
  }

  /** Name of the publication's database. */
  get publication(): string {
    return this.#scope.name;
  }

  /**
   * Call this before each transaction.
   * @param member the name of the subscriber
   * @throws QuorateError UNAVAILABLE if the schema no longer fits the publication
   */
  begin(member: string): void {
    const { catalogue, db } = this.#connection;
    if (this.#schema !== catalogue.current) {
      this.#tables = this.#findTables();
      this.#publishedRows = new PublishedRows(db, this.#tables);
      this.#schema = catalogue.current;
    }
    this.#ownedRowConditions = ownedRowConditions(this.#connection, member);
    this.#writtenRows.clear();
    this.#refusedRows.clear();
  }

  #findTables(): SourceTable[] {
    const { name, publication } = this.#scope;
    try {
      return resolvePublishedTables(this.#connection, publication);
    } catch (cause) {
      throw new QuorateError(
        'UNAVAILABLE',
        `the schema of ${publication.source} no longer fits its publication ${name}`,
        {
          cause,
          hint: `Run this on the server of the publication: quorate publication change ${publication.source} …`,
        },
      );
    }
  }

  /** A table of the hub with only its published columns. */
  #shapeOf(name: string): TableShape | undefined {
    const { shape, unpublishedColumns } = this.#tables.find((table) => table.shape.name === name) ?? {};
    const isPublished = (column: { readonly name: string }) => unpublishedColumns?.has(foldCase(column.name)) === false;
    return shape && { ...shape, valueColumns: shape.valueColumns.filter(isPublished) };
  }

  /** Why the subscriber may not write a row. Call this before the first change of each row. */
  refusalOf(table: TableShape, key: readonly StoredValue[]): Refusal | undefined {
    const id = rowIdentityOf(table, key);
    const location = { table, key };
    const refusal = this.#writtenRows.has(id) ? undefined : this.#currentRefusal(location);
    this.#writtenRows.set(id, location);
    if (refusal !== undefined) {
      this.#refusedRows.set(id, refusal);
    }
    return this.#refusedRows.get(id);
  }

  #currentRefusal({ table: { name, keyColumns }, key }: RowLocation): Refusal | undefined {
    if (this.#publishedRows.isRowPublished(name, key, 'true', keyColumns) === false) {
      return 'hidden';
    }
    const owned = this.#ownedRowConditions.get(foldCase(name));
    const isOwnedByOther =
      owned !== undefined && this.#publishedRows.isRowPublished(name, key, owned, keyColumns) === false;
    // For a NULL key, SQLite would choose a key itself, and the row would escape the checks. It also stores NaN as NULL.
    const hasNullKey = key.some((value) => value === null || Number.isNaN(value));
    return isOwnedByOther || hasNullKey ? 'publication' : undefined;
  }

  /** The changes that may be merged. The others are added to the conflicts. */
  filterAllowed(changes: readonly TableChange[], conflicts: Conflict[]): TableChange[] {
    return changes.filter((one) => {
      const { table, change } = one;
      const refusals = keysOfChange(change).map((key) => this.refusalOf(table, key));
      // The tables named `quorate_…` are reserved: a subscriber may only mark a conflict as applied.
      const isRefused = isReservedChange(table, change) || refusals.some((refusal) => refusal !== undefined);
      if (isRefused) {
        conflicts.push(refusedChangeConflict(one, refusals[0]));
      }
      return !isRefused;
    });
  }

  /**
   * Whether the merged changes have made rows that the subscriber may not write. Then the transaction must be merged again: `filterAllowed`
   * now leaves them out.
   */
  hasNewViolations(): boolean {
    const before = this.#refusedRows.size;
    for (const [id, location] of this.#writtenRows) {
      if (!this.#refusedRows.has(id) && this.#currentRefusal(location) !== undefined) {
        this.#refusedRows.set(id, 'publication');
      }
    }
    return this.#refusedRows.size > before;
  }

  /** Redacts a conflict and marks it as visible to subscribers, unless its rule is one that only the hub shows. */
  redact(conflict: Conflict): Conflict {
    const { name, publication } = this.#scope;
    // Subscribers get the conflicts that have the tag of their publication, which is its name and a hash of its definition.
    return hiddenRules.has(conflict.rule)
      ? conflict
      : { ...conflict, rule: this.#redactedRule(conflict), publication: conflictTagOf(name, publication) };
  }

  /** The rule as subscribers see it. Messages of constraints can name unpublished columns and values, and rules can name other members. */
  #redactedRule({ table, rule }: Conflict): string {
    const [, reason, details = ''] = /^([A-Z ]+ constraint failed)(?:: (.*))?$/s.exec(rule) ?? [];
    if (reason === undefined) {
      return visibleRules.test(rule) ? rule : 'decided by the hub';
    }
    const { keyColumns = [], valueColumns = [] } = this.#shapeOf(table) ?? {};
    const publishedNames = new Set([table, ...[...keyColumns, ...valueColumns].map(({ name }) => name)]);
    return details.split(/[., ]+/).every((name) => publishedNames.has(name)) ? rule : reason;
  }
}

/** Number of publications, or older definitions of them, whose limits are kept. */
const maxCachedLimits = 50;

/** Caches the limits of publications, because preparing them takes longer than merging a transaction. */
export class SubscriberLimitsCache {
  readonly #connection: MergeConnection;
  readonly #history: RecordHistory;
  readonly #rows: CapturedRows;
  readonly #cache = new Map<string, SubscriberLimits>();

  /** @param rows keeps statements for the tables of all limits */
  constructor(connection: MergeConnection, history: RecordHistory, rows: CapturedRows) {
    this.#history = history;
    this.#connection = connection;
    this.#rows = rows;
  }

  /** @param scope a `SubscriberScope` as JSON */
  find(scope: string): SubscriberLimits {
    const known = this.#cache.get(scope);
    if (known !== undefined) {
      return known;
    }
    if (this.#cache.size === maxCachedLimits) {
      this.#cache.clear();
      this.#rows.close();
    }
    const limits = new SubscriberLimits(this.#connection, this.#history, scope);
    this.#cache.set(scope, limits);
    return limits;
  }
}

/**
 * The conflict of a change that the subscriber may not make. The deletion of an unpublished row is shown only on the hub, because the
 * subscriber could otherwise probe which keys exist.
 * @param refusal why it may not write the row; undefined if only the change is refused
 */
function refusedChangeConflict({ table, change }: TableChange, refusal: Refusal | undefined): Conflict {
  const isDeletion = change.kind === rowItems.delete;
  const isGone = refusal === 'hidden' && change.kind !== rowItems.insert;
  const visible = isGone ? { rule: 'deleted', kept: null } : { rule: 'publication', kept: {} };
  return {
    table: table.name,
    key: readableValues(table.keyColumns, change.key),
    ...(isGone && isDeletion ? { rule: 'not published', kept: {} } : visible),
    lost: isDeletion ? null : writtenValuesOf(table, change),
  };
}
