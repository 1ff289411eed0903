/**
 * Finds the rows that REPLACE has deleted where triggers cannot predict them, so that the log has these deletions, too.
 *
 * A BEFORE trigger does not see the final rowid: it is -1 if SQLite will choose one, and SQLite evaluates an expression such as `random()`
 * again afterwards. If conflicts depend on that rowid, the trigger searches for the wrong rows. SQLite's session extension sees every
 * deleted row, so a session runs beside such statements. It is too slow to use for all statements.
 */
import type { DatabaseSync, Session } from 'node:sqlite';
import type { StoredValue } from '../encoding/byte-reader.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { ChangesetReader } from './changeset-reader.ts';

/** A row that existed before a statement, and that it has changed or deleted. */
export interface BeforeImage {
  readonly table: TableShape;
  readonly key: readonly StoredValue[];
  /** Its value columns before the statement; undefined for those that are still the same. */
  readonly values: readonly (StoredValue | undefined)[];
}

/** Records the changes of one statement with a session for each table. */
export class ReplacedRows {
  readonly #sessions: readonly { readonly table: TableShape; readonly session: Session }[];

  /** @param tables each with an INTEGER PRIMARY KEY */
  constructor(db: DatabaseSync, tables: readonly TableShape[]) {
    this.#sessions = tables.map((table) => ({ table, session: db.createSession({ db: 'main', table: table.name }) }));
  }

  *read(): Generator<BeforeImage> {
    for (const { table, session } of this.#sessions) {
      for (const { operation, keyPositions, before } of new ChangesetReader(session.changeset()).changes()) {
        if (operation !== 'insert') {
          const key = before.filter((_, i) => keyPositions[i] !== 0) as StoredValue[];
          yield { table, key, values: before.filter((_, i) => keyPositions[i] === 0) };
        }
      }
    }
  }

  close(): void {
    for (const { session } of this.#sessions) {
      session.close();
    }
  }
}
