/**
 * Refuses names in double quotes that match no column, for clients whose driver does so. SQLite takes such a name for a string unless that
 * is switched off, which node:sqlite can do only when it opens a connection, and all clients share that of the writer.
 *
 * A name in backquotes is never a string. So a copy of the statement with backquotes is prepared, and only the original runs: the names of
 * its columns and the text that it stores in the schema stay as the client wrote them.
 */
import type { DatabaseSync } from 'node:sqlite';
import {
  foldCase,
  identifierOf,
  type TextEdit,
  type Token,
  tokenize,
  topLevelTokenIndexes,
  withEdits,
} from '../../sql-text/interface.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import { closeStatement } from '../driver/sqlite-statement.ts';
import type { SchemaRow } from '../tables/schema-hash.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import { triggerParts } from '../tables/trigger-traits.ts';
import { namesIn } from './forwarded-triggers.ts';
import type { StatementEffects } from './statement-authorizer.ts';

type Definition = Pick<SchemaRow, 'type' | 'name' | 'sql'>;

interface Prepared {
  readonly sql: string;
  readonly effects: StatementEffects;
}

/** No schema can have a column or table with this name. */
const unusedName = '_quorate_unused';

const missingColumnPrefix = 'no such column: ';

/** SQLite's message when strings in double quotes are switched off. */
function unknownNameMessage(name: string): string {
  return `${missingColumnPrefix}"${name}" - should this be a string literal in single-quotes?`;
}

/**
 * Checks a statement that SQLite has prepared, with the views and triggers that it uses. The result holds until the schema changes.
 * @throws QuorateError SQL_ERROR
 */
export function requireKnownNames(db: DatabaseSync, schema: SchemaSnapshot, prepared: Prepared): void {
  const { sql, effects } = prepared;
  const name = [sql, ...usedDefinitions(db, schema, prepared).flatMap(statementsOf)]
    .values()
    .map((text) => unknownNameIn(db, text))
    .find((found) => found !== undefined);
  if (name !== undefined) {
    throw sqlError(unknownNameMessage(name));
  }
  if (effects.alteredTables.size > 0 && resolvesWholeSchema(db, sql)) {
    requireKnownNamesInSchema(db, schema);
  }
}

/** The error for a statement that SQLite could not prepare. With strings in double quotes, it has only noticed a later problem. */
export function errorWithKnownNames(db: DatabaseSync, sql: string, error: unknown): unknown {
  const isFromSqlite = (error as NodeJS.ErrnoException).code === 'ERR_SQLITE_ERROR';
  const name = isFromSqlite ? unknownNameIn(db, sql) : undefined;
  if (name === undefined) {
    return error;
  }
  // A missing column in `SET "a" = …` has the plain message, unless an expression has used it before.
  const uses = quotedNames(sql, { withAssigned: false }).filter((token) => identifierOf(sql, token) === name);
  const marked = withEdits(
    sql,
    uses.map((token) => backquoted(token, unusedName)),
  );
  return missingColumnOf(db, marked) === unusedName ? sqlError(unknownNameMessage(name)) : error;
}

/** The first name in double quotes that matches no column. */
function unknownNameIn(db: DatabaseSync, sql: string): string | undefined {
  const tokens = quotedNames(sql, { withAssigned: true });
  if (tokens.length === 0) {
    return undefined;
  }
  const edits = tokens.map((token) => backquoted(token, identifierOf(sql, token)));
  const missing = missingColumnOf(db, withEdits(sql, edits));
  return tokens.some((token) => identifierOf(sql, token) === missing) ? missing : undefined;
}

/** The tokens that SQLite may take for strings. A pragma has none, and must not be prepared twice, because that can apply it. */
function quotedNames(sql: string, { withAssigned }: { readonly withAssigned: boolean }): Token[] {
  const tokens = sql.includes('"') ? tokenize(sql) : [];
  if (tokens.find(({ text }) => !/^(EXPLAIN|QUERY|PLAN)$/.test(text))?.text === 'PRAGMA') {
    return [];
  }
  return tokens.filter((token, i) => {
    const before = tokens[i - 1]?.text;
    const after = tokens[i + 1]?.text;
    const isAssigned = after === '=' && (before === 'SET' || before === ',');
    const isUnqualifiedName = token.text.startsWith('"') && before !== '.' && after !== '.';
    return isUnqualifiedName && (withAssigned || !isAssigned) && !namesExpression(sql, token);
  });
}

/** A column of a subquery without an alias is named after its text, such as `count("id")`, which backquotes would change. */
function namesExpression(sql: string, token: Token): boolean {
  const name = identifierOf(sql, token);
  return name.includes('"') && (sql.slice(0, token.start).includes(name) || sql.includes(name, token.end));
}

function backquoted({ start, end }: Token, name: string): TextEdit {
  // Without the spaces, two names in a row would become one.
  return { start, end, text: ` \`${name.replaceAll('`', '``')}\` ` };
}

/** Prepares a statement without running it. Other errors do not matter here, because the original has them, too. */
function missingColumnOf(db: DatabaseSync, sql: string): string | undefined {
  try {
    closeStatement(db.prepare(sql));
    return undefined;
  } catch (error) {
    const { message } = error as Error;
    return message.startsWith(missingColumnPrefix) ? message.slice(missingColumnPrefix.length) : undefined;
  }
}

/** SQLite resolves the names of views and triggers with each statement that uses them. Tables and indexes may keep their strings. */
function usedDefinitions(db: DatabaseSync, schema: SchemaSnapshot, { sql, effects }: Prepared): Definition[] {
  if (effects.contexts.size === 0) {
    return [];
  }
  const reported = new Set([...effects.contexts, ...effects.writtenTables].map((name) => foldCase(name)));
  const used: Definition[] = schema.rows.triggers.filter(({ name }) => effects.contexts.has(name));
  const tempViews = db.prepare("SELECT type, name, sql FROM temp.sqlite_schema WHERE type = 'view'").all();
  const views = new Set([...schema.rows.all.filter(({ type }) => type === 'view'), ...(tempViews as Definition[])]);
  const texts = [sql, ...used.map((trigger) => trigger.sql ?? '')];
  for (const text of texts) {
    const names = nameSetOf(text);
    for (const view of views) {
      // A column can have the name of a view, and SQLite may report a view only by a common table expression in it.
      if (names.has(foldCase(view.name)) && !nameSetOf(view.sql ?? '').isDisjointFrom(reported)) {
        views.delete(view);
        used.push(view);
        texts.push(view.sql ?? '');
      }
    }
  }
  return used;
}

function nameSetOf(sql: string): ReadonlySet<string> {
  return new Set(namesIn(sql));
}

/** Whether this is an ALTER TABLE that renames something or drops a column. */
function resolvesWholeSchema(db: DatabaseSync, sql: string): boolean {
  const words = tokenize(sql).map(({ text }) => text);
  const [action, object] = words.slice(words[3] === '.' ? 5 : 3);
  if (words[0] !== 'ALTER' || (action !== 'RENAME' && action !== 'DROP') || object === 'CONSTRAINT') {
    return false;
  }
  return object !== 'TO' || Number(db.prepare('PRAGMA legacy_alter_table').get()?.legacy_alter_table) === 0;
}

/** ALTER TABLE would put single quotes around a misspelt name in a view or trigger, after which nothing could refuse it. */
function requireKnownNamesInSchema(db: DatabaseSync, schema: SchemaSnapshot): void {
  for (const definition of schema.rows.all) {
    for (const sql of statementsOf(definition)) {
      const name = unknownNameIn(db, sql);
      if (name !== undefined) {
        throw sqlError(`error in ${definition.type} ${definition.name}: ${unknownNameMessage(name)}`);
      }
    }
  }
}

/** Statements in which SQLite resolves the same names as in a definition. */
function statementsOf({ type, sql }: Definition): string[] {
  if (sql === null || !sql.includes('"')) {
    return [];
  }
  if (type === 'trigger') {
    return statementsOfTrigger(withoutTriggerSyntax(sql));
  }
  const tokens = tokenize(sql);
  if (type === 'view') {
    return [sql.slice(tokens.find(({ text }) => text === 'AS')?.end)];
  }
  // SQLite stores `CREATE [UNIQUE | VIRTUAL] INDEX | TABLE name`, and would only report that this name exists.
  const name = tokens[tokens.findIndex(({ text }) => text === 'TABLE' || text === 'INDEX') + 1] as Token;
  return [withEdits(sql, [backquoted(name, unusedName)])];
}

/** Replaces what is only valid inside a trigger: the columns of NEW and OLD, and RAISE. */
function withoutTriggerSyntax(sql: string): string {
  const tokens = tokenize(sql);
  const edits = tokens.flatMap((token, i): TextEdit[] => {
    const next = tokens[i + 1]?.text;
    const last = tokens[i + 2];
    if (next === '.' && last !== undefined && last.text !== '*' && /^(new|old)$/i.test(identifierOf(sql, token))) {
      return [{ start: token.start, end: last.end, text: ' NULL ' }];
    }
    const isRaise = token.text === 'RAISE' && next === '(' && last !== undefined;
    return isRaise ? [{ start: token.start, end: last.end, text: 'coalesce(NULL, NULL' }] : [];
  });
  return withEdits(sql, edits);
}

/** Its condition as a query, and the statements of its body. */
function statementsOfTrigger(sql: string): string[] {
  const tokens = tokenize(sql);
  const { body } = triggerParts(tokens);
  const when = tokens.slice(0, body).find(({ text }) => text === 'WHEN');
  const ends = topLevelTokenIndexes(tokens, body).filter((i) => tokens[i]?.text === ';');
  const statements = ends.map((end, i) => sql.slice(tokens[ends[i - 1] ?? body]?.end, tokens[end]?.start));
  return when === undefined ? statements : [`SELECT ${sql.slice(when.end, tokens[body]?.start)}`, ...statements];
}
