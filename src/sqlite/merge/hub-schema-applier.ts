/**
 * Copies schema changes from a hub to a multi-primary member or a publication. It compares both schemas, and runs the statements that make
 * them equal.
 */

import { firstKeyword, foldCase, identifierOf, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import { mapSqliteError } from '../driver/sqlite-errors.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import { schemaStatements } from '../operations/row-changes.ts';
import type { HubSnapshot } from '../publications/hub-file.ts';
import { isUserDeclared, type SchemaRow } from '../tables/schema-hash.ts';
import {
  alterationsTo,
  definitionUpdateSql,
  differsOnlyInForeignKeys,
  withoutForeignKeys,
} from '../tables/schema-statements.ts';
import { incrementSchemaVersion } from '../tables/sqlite-tables.ts';

/**
 * Gives a member or publication the hub's schema. Tables are changed before the rows are applied. Indexes, triggers and views are created
 * afterwards, because old rows may violate a new UNIQUE index, and new rows an old one.
 */
export class HubSchemaApplier {
  readonly #connection: MergeConnection;
  readonly #snapshot: HubSnapshot;
  /** Whether the schemas were equal before this transaction. */
  readonly isSameSchema: boolean;
  /** Tables that are new here, or were created again without their rows. */
  readonly createdTables = new Set<string>();

  constructor(connection: MergeConnection, snapshot: HubSnapshot) {
    this.#connection = connection;
    this.#snapshot = snapshot;
    this.isSameSchema = connection.catalogue.current.rows.equals(snapshot.catalogue.current.rows);
  }

  /** Whether the hub has tables that are missing here, or have changed. */
  get hasTableChanges(): boolean {
    return !this.isSameSchema && this.#missingTables().length > 0;
  }

  /**
   * Changes the tables, and removes other objects that the hub does not have.
   * @param hubAlterStatements the ALTER statements of the hub, which a publication does not repeat
   * @returns the tables whose rows must all be compared
   */
  applyTables(hubAlterStatements: readonly string[]): ReadonlySet<string> {
    if (this.isSameSchema) {
      return new Set();
    }
    const { published, catalogue: wanted } = this.#snapshot;
    const local = this.#connection.catalogue.current.tables;
    const alterations = published === undefined ? hubAlterStatements : alterationsTo(wanted.current.tables, local);
    for (const { type, name } of this.#schemaDifference().extra.filter((row) => row.type !== 'table')) {
      this.#run(`DROP ${type} IF EXISTS ${quoteIdentifier(name)}`);
    }
    const changed = this.#missingTables().map(({ name }) => name);
    // Repeating the ALTER statements keeps the rows. A table that still differs afterwards is created again, and its rows are copied.
    if (changed.length > 0 && alterations.length > 0) {
      // ALTER cannot drop a column that has a foreign key, so the foreign keys are removed first.
      this.#rewriteForeignKeys((local) => withoutForeignKeys(local, () => true));
      for (const sql of alterations) {
        this.#tryToRun(sql);
      }
    }
    this.#rewriteForeignKeys((local, wanted) => (differsOnlyInForeignKeys(local, wanted) ? wanted : local));
    const missing = this.#missingTables();
    for (const { name } of this.#schemaDifference().extra) {
      this.#run(`DROP TABLE ${quoteIdentifier(name)}`);
    }
    for (const { name, sql } of missing) {
      this.#run(sql as string);
      this.createdTables.add(name);
    }
    return new Set([...changed, ...this.createdTables]);
  }

  /**
   * Changes the foreign keys of a publication's tables in place, which keeps their rows. It does nothing in a member, whose unmerged rows
   * could violate new foreign keys.
   * @param definitionOf gets the definitions of a table here and on the hub
   */
  #rewriteForeignKeys(definitionOf: (local: string, wanted: string) => string): void {
    const { db, catalogue, capture } = this.#connection;
    const before = catalogue.current;
    const wanted = this.#snapshot.published === undefined ? [] : this.#missingTables();
    const changed = wanted.flatMap(({ name, sql }) => {
      const local = before.tables.get(name)?.sql;
      const next = local !== undefined && sql !== null ? definitionOf(local, sql) : local;
      return next === undefined || next === local ? [] : [{ name, sql: next }];
    });
    if (changed.length === 0) {
      return;
    }
    const update = definitionUpdateSql(changed);
    db.exec(update);
    incrementSchemaVersion(db);
    catalogue.refresh();
    capture.triggers.removeOutdatedTriggers(before);
    capture.buffer.closeRowsOperation();
    capture.buffer.append(operationKinds.schema, Buffer.from(update));
  }

  /** Creates the missing indexes, triggers and views. `overwritePendingRows` is called for a table whose rows violate a new index. */
  createIndexesTriggersAndViews(overwritePendingRows: (table: string) => void): void {
    // A collection (`collected`) has several sources, so it copies the pragmas of none.
    if (this.#snapshot.published?.collected === undefined) {
      this.#applyPragmas();
    }
    for (const { sql, tbl_name: table } of this.isSameSchema ? [] : this.#schemaDifference().missing) {
      try {
        this.#run(sql as string);
      } catch (thrown) {
        if (mapSqliteError(thrown).code !== 'CONSTRAINT_VIOLATION') {
          throw thrown;
        }
        overwritePendingRows(table);
        this.#run(sql as string);
      }
    }
  }

  #applyPragmas(): void {
    for (const name of ['user_version', 'application_id']) {
      const [local, wanted] = [this.#connection.db, this.#snapshot.db].map(
        (db) => db.prepare(`PRAGMA ${name}`).get()?.[name],
      );
      if (local !== wanted) {
        this.#run(`PRAGMA ${name} = ${String(wanted)}`);
      }
    }
  }

  #run(sql: string): void {
    this.#connection.run({ sql });
  }

  #tryToRun(sql: string): void {
    try {
      this.#run(sql);
    } catch {
      // The table may have been renamed or dropped here already. If it still differs, the caller creates it again.
    }
  }

  #missingTables(): SchemaRow[] {
    return this.#schemaDifference().missing.filter(({ type }) => type === 'table');
  }

  /** Objects that only this database has, and those that only the hub has, in the order of their creation. */
  #schemaDifference(): { readonly extra: readonly SchemaRow[]; readonly missing: readonly SchemaRow[] } {
    const local = this.#connection.catalogue.current.rows;
    const { removed, added } = this.#snapshot.catalogue.current.rows.changeSince(local);
    return { extra: removed.filter(isUserDeclared), missing: added.filter(isUserDeclared) };
  }
}

/** The ALTER statements of a record. */
export function alterStatementsIn(operations: Uint8Array): string[] {
  return schemaStatements(operations).filter((sql) => firstKeyword(sql) === 'ALTER');
}

/**
 * The names in the ALTER and DROP statements of a record, in lower case. These statements change rows that the record does not list, also
 * if the schema is the same again afterwards.
 */
export function alteredNamesIn(operations: Uint8Array): string[] {
  return schemaStatements(operations)
    .filter((sql) => ['ALTER', 'DROP'].includes(firstKeyword(sql)))
    .flatMap((sql) => tokenize(sql).map((token) => foldCase(identifierOf(sql, token))));
}
