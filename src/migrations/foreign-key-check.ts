/**
 * With foreign keys on, `DROP TABLE` deletes the children of a table that is only being rebuilt. Such a migration runs without them, and
 * must then not have added a violation. Violations that the database had before are not its fault.
 */
import { quoteString } from '../formats/interface.ts';
import { isPragmaValueOn, pragmaOf } from '../sql-text/interface.ts';
import type { Migration } from './migration-folder.ts';
import { mentionedNames, type SchemaChange } from './schema-outline.ts';

export const brokenReference = 'quorate: broken reference: ';

const earlierViolations = 'migration_earlier_violations';

/**
 * Files by hand often lack the pragma, so it is implied if they drop a table that has children, or that they rebuild.
 * @param schemaParents the tables that foreign keys in the database refer to
 * @param migrations those that run on that database, up to the one in question
 */
export function needsForeignKeysOff(schemaParents: readonly string[], migrations: readonly Migration[]): boolean {
  const { statements, changes } = migrations.at(-1) as Migration;
  const dropped = changes.filter(({ kind, type }) => kind === 'drop' && type === 'table');
  if (statements.some(turnsForeignKeysOff)) {
    return true;
  }
  if (dropped.length === 0) {
    return false;
  }
  const parents = new Set([...schemaParents, ...migrations.flatMap((one) => one.parents)]);
  // The children of a renamed table refer to its new name, and most rebuilds rename a table.
  const newNames = new Set(
    migrations.flatMap((one) => one.changes.flatMap((change) => (change.kind === 'rename' ? [change.to] : []))),
  );
  const isCreatedAgain = (name: string) => changes.findLast((change) => change.name === name)?.kind !== 'drop';
  return dropped.some(({ name }) => parents.has(name) || newNames.has(name) || isCreatedAgain(name));
}

function turnsForeignKeysOff(sql: string): boolean {
  const pragma = pragmaOf(sql);
  return pragma?.name === 'foreign_keys' && pragma.argument !== null && !isPragmaValueOn(pragma.argument);
}

/**
 * The statements before and after a migration that fail if it adds a violation.
 * @param faultyTables cannot be checked, because one of their foreign keys refers to no unique key
 */
export function foreignKeyCheck(
  { statements, changes }: Migration,
  faultyTables: readonly string[],
): { readonly before: readonly string[]; readonly after: readonly string[] } {
  const renames = lastingRenames(changes);
  const unchecked = faultyTables.flatMap((name) => [name, renames.get(name) ?? name]);
  const violations = violationsSql([...mentionedNames(statements)], unchecked);
  const renamed = (column: string) =>
    `CASE lower(${column}) ${[...renames].map(([from, to]) => `WHEN ${quoteString(from)} THEN ${quoteString(to)}`).join(' ')} WHEN NULL THEN NULL ELSE lower(${column}) END`;
  return {
    before: [
      `CREATE TEMP TABLE ${earlierViolations} AS SELECT ${renamed('child')} AS child, ${renamed('parent')} AS parent, id, total FROM (${violations})`,
    ],
    after: [
      `SELECT json_extract('{}', '${brokenReference}rows of ' || found.child || ' refer to rows that ' || found.parent || ' does not have')
        FROM (${violations}) AS found LEFT JOIN temp.${earlierViolations} AS earlier
          ON earlier.child = lower(found.child) AND earlier.parent = lower(found.parent) AND earlier.id = found.id
        WHERE found.total > coalesce(earlier.total, 0) LIMIT 1`,
      `DROP TABLE temp.${earlierViolations}`,
    ],
  };
}

/** The table whose foreign key was already faulty, if that is why this statement has failed. */
export function earlierFaultyTable(sql: string | undefined, message: string): string | undefined {
  const isBefore = sql?.startsWith(`CREATE TEMP TABLE ${earlierViolations}`) === true;
  return isBefore ? /foreign key mismatch - "(.*)" referencing/s.exec(message)?.[1]?.replaceAll('""', '"') : undefined;
}

/**
 * Counts the violations that involve a named table, or one that a trigger may change. A rebuild keeps rowids only if they are the primary
 * key, so the rows of other tables are counted together.
 */
function violationsSql(names: readonly string[], unchecked: readonly string[]): string {
  const list = (texts: readonly string[]) => texts.map(quoteString).join(', ');
  const mayChange = (name: string) =>
    `lower(${name}) IN (${list(names)}) OR EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND instr(lower(sql), lower(${name})))`;
  return `WITH checked AS MATERIALIZED (
      SELECT name, (SELECT upper(group_concat(c.type)) = 'INTEGER' FROM pragma_table_info(t.name) AS c WHERE pk) AS has_ids
      FROM sqlite_schema AS t WHERE type = 'table' AND lower(name) NOT IN (${list(unchecked)})
        AND EXISTS (SELECT 1 FROM pragma_foreign_key_list(t.name) AS k WHERE ${mayChange('t.name')} OR ${mayChange('k."table"')}))
    SELECT checked.name AS child, parent, coalesce(iif(has_ids, v.rowid, NULL), '') AS id, count(*) AS total
    FROM checked CROSS JOIN pragma_foreign_key_check(checked.name) AS v GROUP BY 1, 2, 3`;
}

/** The new names of tables by their old ones, without the renames that are steps of a rebuild. */
function lastingRenames(changes: readonly SchemaChange[]): ReadonlyMap<string, string> {
  const oldNames = new Map<string, string>();
  for (const change of changes.filter(({ type }) => type === 'table')) {
    if (change.kind === 'rename') {
      oldNames.set(change.to, oldNames.get(change.name) ?? change.name);
    }
    if (change.kind === 'rename' || change.kind === 'drop') {
      oldNames.delete(change.name);
    }
  }
  return new Map([...oldNames].map(([to, from]) => [from, to]));
}
