/**
 * Finds the functions that a statement calls among those that SQLite reports to an authorizer.
 *
 * Since version 3.54, SQLite also reports the functions of a column's DEFAULT or stored expression, even if the statement only reads that
 * column. If these counted, `DEFAULT CURRENT_TIMESTAMP` would make every UPDATE of its table seem to depend on the clock.
 */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase } from '../../sql-text/interface.ts';
import { calledFunctions } from '../driver/program-functions.ts';

/** The only TEMP triggers are those that capture changes. */
const definitionsSql = `
  SELECT sql FROM main.sqlite_schema WHERE type IN ('view', 'trigger')
  UNION ALL SELECT sql FROM temp.sqlite_schema WHERE type = 'view'`;

/** Collects the functions that SQLite reports while it prepares one statement. */
export class ReportedFunctions {
  readonly #names = new Set<string>();
  readonly #namesInViewsOrTriggers = new Set<string>();

  /** @param triggerOrView the last argument of the authorizer */
  add(name: string, triggerOrView: string | null): void {
    this.#names.add(foldCase(name));
    if (triggerOrView !== null) {
      this.#namesInViewsOrTriggers.add(foldCase(name));
    }
  }

  /**
   * The functions that the text of the statement calls, or that of its views and triggers, in lower case. This can read the schema, so call
   * it after the statement is prepared.
   */
  calledBy(db: DatabaseSync, sql: string): ReadonlySet<string> {
    if (this.#names.size === 0) {
      return this.#names;
    }
    const direct = this.#names.intersection(calledFunctions(sql));
    return direct.union(calledByViewsOrTriggers(db, this.#namesInViewsOrTriggers.difference(direct)));
  }
}

/** Searches all views and triggers, because the authorizer may name a common table expression instead of the one that contains it. */
function calledByViewsOrTriggers(db: DatabaseSync, names: ReadonlySet<string>): ReadonlySet<string> {
  let called = new Set<string>();
  if (names.size === 0) {
    return called;
  }
  for (const row of db.prepare(definitionsSql).all()) {
    const sql = String(row['sql']);
    const foldedSql = foldCase(sql);
    // Only the few definitions that contain such a name are worth tokenizing.
    if (names.values().some((name) => !called.has(name) && foldedSql.includes(name))) {
      called = called.union(names.intersection(calledFunctions(sql)));
    }
  }
  return called;
}
