/**
 * Finds the functions that a statement calls among those that SQLite reports to an authorizer.
 *
 * Since version 3.54, SQLite also reports the functions of a column's DEFAULT or stored expression, even if the statement only reads that
 * column. If these counted, `DEFAULT CURRENT_TIMESTAMP` would make every UPDATE of its table seem to depend on the clock.
 */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, identifierOf, tokenize } from '../../sql-text/interface.ts';
import { calledFunctions } from '../driver/program-functions.ts';

const triggerSql = "SELECT sql FROM main.sqlite_schema WHERE type = 'trigger' AND name = ?";
const viewsSql = `
  SELECT sql FROM main.sqlite_schema WHERE type = 'view'
  UNION ALL SELECT sql FROM temp.sqlite_schema WHERE type = 'view'`;

/** What SQLite has reported while it prepared one statement. */
export interface FunctionReports {
  /** The name of a function in lower case, for each report. */
  readonly reportedFunctions: readonly string[];
  /** The last arguments of the authorizer: the names of the triggers, views and common table expressions that the statement uses. */
  readonly contexts: ReadonlySet<string>;
}

/** The reported functions that the text of a statement calls, or that of its views and triggers. This can read the schema. */
export function functionsOfStatement(
  db: DatabaseSync,
  sql: string,
  { reportedFunctions, contexts }: FunctionReports,
): ReadonlySet<string> {
  const reported = new Set(reportedFunctions);
  if (reported.size === 0) {
    return reported;
  }
  let uncalled = reported.difference(calledFunctions(sql));
  if (uncalled.size > 0 && contexts.size > 0) {
    for (const definition of definitionsOf(db, contexts, uncalled)) {
      uncalled = uncalled.difference(calledFunctions(definition));
    }
  }
  return reported.difference(uncalled);
}

/** The definitions of the triggers and views of a statement that may call one of these functions. */
function definitionsOf(db: DatabaseSync, contexts: ReadonlySet<string>, functions: ReadonlySet<string>): string[] {
  const selectTrigger = db.prepare(triggerSql);
  const triggers = [...contexts].flatMap((name) => selectTrigger.all(name)).map(({ sql }) => String(sql));
  // A view can have the name of a trigger, so the views are searched in any case.
  // SQLite may name only a common table expression inside a view, so each view counts that contains the name of a context.
  const names = new Set([...contexts].map(foldCase));
  const views = db
    .prepare(viewsSql)
    .all()
    .map(({ sql }) => String(sql))
    .filter((sql) => functions.values().some((name) => foldCase(sql).includes(name)))
    .filter((sql) => tokenize(sql).some((token) => names.has(foldCase(identifierOf(sql, token)))));
  return [...triggers, ...views];
}
