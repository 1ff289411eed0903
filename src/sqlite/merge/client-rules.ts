/**
 * Refuses writes of clients that the role of the database does not allow: any write to a publication or collection, schema changes on a
 * member, rows that another member owns, and rows of a subscriber that are outside its publication.
 */
import type { DatabaseSync } from 'node:sqlite';
import { isDeepStrictEqual } from 'node:util';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import { foldCase, quoteIdentifier, quoteString } from '../../sql-text/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import type { CaptureBuffer } from '../capture/capture-buffer.ts';
import type { ClientTransaction } from '../capture/client-transaction.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { readableValue } from '../encoding/row-image.ts';
import type { MultiPart } from '../files/multi-part.ts';
import { publicationTable } from '../files/multi-part.ts';
import { isRekeyed, keysOfChange, type RowChange, rowChanges } from '../operations/row-changes.ts';
import { hasHiddenRowid } from '../operations/row-identity.ts';
import { hasPublication, type Publication, type PublishedTable, readPublication } from '../publications/publication.ts';
import { PublishedRows, resolvePublishedTables } from '../publications/published-schema.ts';
import { isReservedChange } from '../publications/subscribers.ts';
import { tableSuccessors } from '../schema/table-successors.ts';
import { readRow } from '../tables/stored-rows.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { ColumnShape, TableShape } from '../tables/table-shape.ts';
import { markStaleConflictRowids } from './conflict-log.ts';
import { applyRenamesToRules } from './table-rules.ts';

/** What clients may change in a database with several primaries. */
export class ClientRules {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #part: MultiPart;
  readonly #ownerCheck: OwnerCheck | undefined;
  readonly #subscriptionCheck: SubscriptionCheck;
  /** On a hub: tables with hidden rowids that statements have dropped or renamed, by their folded names. Some may have been undone. */
  readonly #droppedOrRenamed = new Map<string, TableShape>();

  constructor(db: DatabaseSync, catalogue: TableCatalogue, part: MultiPart) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#part = part;
    this.#ownerCheck = part.kind === 'member' ? new OwnerCheck(db, catalogue, part) : undefined;
    this.#subscriptionCheck = new SubscriptionCheck(db, catalogue);
  }

  /** @throws QuorateError UNSUPPORTED_STATEMENT */
  checkSchema(client: ClientTransaction | undefined, before: SchemaSnapshot, after: SchemaSnapshot): void {
    // These rules do not apply to a transaction that imports rows or merges those of another primary.
    if (client?.isMerging === false) {
      this.#refuseIfReadOnly();
      checkSchemaChange(this.#part, before, after);
    }
    for (const table of this.#part.kind === 'hub' ? before.tables.values() : []) {
      if (!after.tables.has(table.name) && hasHiddenRowid(table)) {
        this.#droppedOrRenamed.set(table.foldedName, table);
      }
    }
  }

  /**
   * Gives rules and owners the new names of tables and columns, and marks conflicts whose rowids have lost their meaning. Call this at the
   * end of a transaction that has changed the schema.
   */
  applyRenamesToRules({ writer, length }: CaptureBuffer, run: MergeConnection['run']): void {
    if (this.#part.kind !== 'hub') {
      return;
    }
    const connection = { db: this.#db, catalogue: this.#catalogue, run };
    const successors = tableSuccessors(writer.bytes.subarray(0, length));
    applyRenamesToRules(connection, successors);
    for (const [before, table] of this.#droppedOrRenamed) {
      const successor = successors.get(before);
      if (successor !== undefined && (successor.isRebuilt || foldCase(successor.name ?? '') !== before)) {
        markStaleConflictRowids(connection, table);
      }
    }
    this.#droppedOrRenamed.clear();
  }

  /** Call this at the end of a transaction. @throws QuorateError UNSUPPORTED_STATEMENT */
  checkWrittenRows({ isMerging }: ClientTransaction, { writer, length }: CaptureBuffer): void {
    if (isMerging) {
      this.#ownerCheck?.invalidate();
      this.#subscriptionCheck.invalidate();
    } else if (length > 0) {
      this.#refuseIfReadOnly();
      const operations = writer.bytes.subarray(0, length);
      this.#ownerCheck?.check(operations);
      this.#subscriptionCheck.check(operations);
    }
  }

  /**
   * Call this when a statement has failed. A violated constraint, such as that of the column `source`, must not hide that no write is accepted.
   * @throws QuorateError UNSUPPORTED_STATEMENT
   */
  checkFailedStatement({ isMerging }: ClientTransaction, error: unknown): void {
    if (!isMerging && isQuorateError(error) && error.code === 'CONSTRAINT_VIOLATION') {
      this.#refuseIfReadOnly();
    }
  }

  #refuseIfReadOnly(): void {
    if (this.#part.kind === 'collection') {
      throw unsupported('this database collects the rows of others, so it accepts no writes', {
        hint: 'Write to its sources. The changes then arrive here.',
      });
    }
    if (this.#part.kind === 'publication') {
      const { source } = this.#part;
      throw unsupported(`this database is a publication of ${source}, so it accepts no writes`, {
        hint: `Write to ${source}. Published changes then arrive here.`,
      });
    }
  }
}

function unsupported(message: string, options: ConstructorParameters<typeof QuorateError>[2]): QuorateError {
  return new QuorateError('UNSUPPORTED_STATEMENT', message, options);
}

/**
 * @throws QuorateError UNSUPPORTED_STATEMENT for a schema change that a client must not make here; with the detail `hub` if it
 * can make it on the hub
 */
function checkSchemaChange(part: MultiPart, before: SchemaSnapshot, after: SchemaSnapshot): void {
  if (part.kind === 'member' && !after.rows.equals(before.rows)) {
    // A member with this table, `quorate_publication`, is a subscriber.
    throw before.tables.has(publicationTable)
      ? unsupported('this database takes its schema from a publication', {
          hint: 'Change the schema on the server of the publication. The change then arrives here.',
        })
      : unsupported('this database takes its schema from the hub', {
          hint: `Change the schema on the hub, which ${part.hub} replicates. The change then arrives here.`,
          details: { hub: part.hub },
        });
  }
  const table = [...after.tables.values()].find(({ name, kind }) => kind === 'virtual' && !before.tables.has(name));
  if (table !== undefined) {
    throw unsupported(`the virtual table ${table.name} cannot have several primaries`, {
      hint: 'Create full-text and R-Tree tables in another database.',
      details: { table: table.name },
    });
  }
}

/**
 * Who may change the rows of a table without the hub: one member, or the member whose name is in a column. It is an ordinary table, which
 * is replicated to members.
 */
export const ownersTableSql = `CREATE TABLE IF NOT EXISTS quorate_owners (
  "table" TEXT PRIMARY KEY,
  owner TEXT,
  "column" TEXT,
  CHECK ((owner IS NULL) <> ("column" IS NULL))) WITHOUT ROWID`;

const tableName = 'quorate_owners';

type MemberPart = Extract<MultiPart, { readonly kind: 'member' }>;

interface OwnerRule {
  readonly owner: string | null;
  readonly column: string | null;
}

interface Owners {
  /** Name of this member. */
  readonly memberName: unknown;
  /** By the name of the table in lower case. */
  readonly rules: ReadonlyMap<string, OwnerRule>;
}

/** Refuses changes of rows that another member owns. Such transactions must run on the hub, where they cannot conflict. */
class OwnerCheck {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #member: MemberPart;
  /** Cached until the next `invalidate`. */
  #owners: Owners | undefined;

  constructor(db: DatabaseSync, catalogue: TableCatalogue, member: MemberPart) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#member = member;
  }

  /** Call this when a transaction has applied changes of the hub, which may include new owners. */
  invalidate(): void {
    this.#owners = undefined;
  }

  /** @throws QuorateError UNSUPPORTED_STATEMENT, with the detail `hub`, for rows of another member */
  check(operations: Uint8Array): void {
    if (!this.#catalogue.current.tables.has(tableName)) {
      return;
    }
    this.#owners ??= this.#read();
    const { memberName, rules } = this.#owners;
    for (const { table, change } of rowChanges(operations)) {
      const rule = rules.get(foldCase(table.name));
      const owner =
        rule && this.#ownersOf(table.name, change, rule).find((name) => name !== null && name !== memberName);
      if (owner !== undefined) {
        throw ownedByOtherError(table.name, owner, this.#member.hub);
      }
    }
  }

  #read(): Owners {
    const member = this.#db.prepare('SELECT name FROM main.quorate_members WHERE slot = ?').get(this.#member.slot);
    const rules = ownerRules(this.#db).set(tableName, { owner: 'hub', column: null });
    return { memberName: member?.['name'], rules };
  }

  /** The owners of a row before and after a change. */
  #ownersOf(name: string, change: RowChange, { owner, column }: OwnerRule): readonly unknown[] {
    const table = this.#catalogue.current.tables.get(name);
    if (column === null || table === undefined) {
      return [owner];
    }
    const keyPosition = positionOf(table.keyColumns, column);
    const position = positionOf(table.valueColumns, column);
    if (keyPosition < 0 && position < 0) {
      // The column was dropped. Until there is another rule, the hub owns the rows.
      return ['hub'];
    }
    const values =
      keyPosition < 0
        ? this.#columnValuesBeforeAndAfter(table, change, position)
        : keysOfChange(change).map((key) => key[keyPosition] ?? null);
    return values.map((value) => readableValue(value));
  }

  #columnValuesBeforeAndAfter(
    table: TableShape,
    { kind, key, changedColumns, before, after }: RowChange,
    position: number,
  ): StoredValue[] {
    if (kind !== rowItems.update) {
      return [(kind === rowItems.insert ? after : before)[position] ?? null];
    }
    const at = changedColumns.indexOf(position);
    return at < 0 ? [readRow(this.#db, table, key)?.values[position] ?? null] : [before[at] ?? null, after[at] ?? null];
  }
}

function positionOf(columns: readonly ColumnShape[], name: string): number {
  return columns.findIndex((column) => foldCase(column.name) === foldCase(name));
}

function ownerRules(db: DatabaseSync): Map<string, OwnerRule> {
  const rules = db.prepare(`SELECT "table", owner, "column" FROM main.${tableName}`).all();
  return new Map(rules.map((row) => [foldCase(String(row['table'])), row as unknown as OwnerRule]));
}

/** Conditions in SQL for the rows that a member owns, by the table in lower case; none for tables without owners. */
export function ownedRowConditions({ db, catalogue }: MergeConnection, member: string): ReadonlyMap<string, string> {
  const { tables } = catalogue.current;
  const owned = new Map<string, string>();
  for (const [table, { owner, column }] of tables.has(tableName) ? ownerRules(db) : []) {
    const shape = [...tables.values()].find(({ foldedName }) => foldedName === table);
    const hasColumn =
      column !== null && positionOf([...(shape?.keyColumns ?? []), ...(shape?.valueColumns ?? [])], column) >= 0;
    const actual = hasColumn ? quoteIdentifier(column) : quoteString(owner ?? 'hub');
    owned.set(table, `${actual} IS ${quoteString(member)}`);
  }
  return owned;
}

function ownedByOtherError(table: string, owner: unknown, hub: string): QuorateError {
  const name = owner === 'hub' ? 'the hub' : String(owner);
  return unsupported(`rows of ${table} belong to ${name}, not to this member`, {
    hint: 'Send the whole transaction at once, so that it can run on the hub. To see the owners: quorate multi own DATABASE',
    details: { table, owner: String(owner), hub },
  });
}

interface CachedPublication {
  readonly publication: Publication;
  readonly schema: SchemaSnapshot;
  readonly rows: PublishedRows;
}

/** Refuses writes of a subscriber whose rows its publication does not contain, so that they are not lost later. */
class SubscriptionCheck {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  #cached: CachedPublication | undefined;
  #isCacheValid = false;

  constructor(db: DatabaseSync, catalogue: TableCatalogue) {
    this.#db = db;
    this.#catalogue = catalogue;
  }

  /** Call this when a transaction has applied changes of the publication, which may include a new definition. */
  invalidate(): void {
    this.#isCacheValid = false;
  }

  /** Call this at the end of a transaction. @throws QuorateError CONSTRAINT_VIOLATION, UNSUPPORTED_STATEMENT */
  check(operations: Uint8Array): void {
    if (!hasPublication(this.#catalogue)) {
      return;
    }
    const { publication, schema, rows } = this.#read();
    for (const { table, change } of rowChanges(operations)) {
      const shape = schema.tables.get(table.name);
      // The tables named `quorate_…` are reserved: a subscriber may only mark a conflict as applied.
      if (shape !== undefined && isReservedChange(shape, change)) {
        throw unsupported(`a subscriber cannot change ${table.name}`, {
          hint: `Change it on the server of ${publication.source}.`,
        });
      }
      const key = isRekeyed(change) ? change.newKey : change.key;
      if (change.kind !== rowItems.delete && rows.isRowPublished(table.name, key) === false) {
        throw notPublishedError(publication, table.name);
      }
    }
  }

  #read(): CachedPublication {
    const schema = this.#catalogue.current;
    if (this.#cached !== undefined && this.#isCacheValid && this.#cached.schema === schema) {
      return this.#cached;
    }
    const publication = readPublication(this.#db, this.#catalogue) as Publication;
    this.#isCacheValid = true;
    if (this.#cached?.schema !== schema || !isDeepStrictEqual(publication, this.#cached.publication)) {
      this.#cached = { publication, schema, rows: this.#rowsOf(publication) };
    }
    return this.#cached;
  }

  #rowsOf(publication: Publication): PublishedRows {
    const local = { db: this.#db, catalogue: this.#catalogue };
    // The condition may need columns that are not published. Then the server decides.
    const canEvaluateLocally = ({ name, where }: PublishedTable) => {
      try {
        return resolvePublishedTables(local, { ...publication, tables: [{ name, where }] }).length > 0;
      } catch {
        return false;
      }
    };
    // `through` names a parent table: a row is published only if its foreign-key parent there is.
    const tables = publication.tables.map(({ name, where, through }) => {
      return { name, through, where: canEvaluateLocally({ name, where }) ? where : undefined };
    });
    return new PublishedRows(this.#db, resolvePublishedTables(local, { ...publication, tables }));
  }
}

function notPublishedError({ source, tables }: Publication, name: string): QuorateError {
  const { where, through } = tables.find((table) => foldCase(table.name) === foldCase(name)) ?? {};
  const rules = [
    ...(where === undefined ? [] : [`where ${where}`]),
    ...(through === undefined ? [] : [`with a parent in ${through}`]),
  ];
  return new QuorateError('CONSTRAINT_VIOLATION', `this copy has only rows of ${name} ${rules.join(', ')}`, {
    hint: `Write other rows on the server of ${source}.`,
    details: { table: name },
  });
}
