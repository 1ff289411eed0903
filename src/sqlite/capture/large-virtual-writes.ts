/**
 * Recognizes writes to a virtual table that are too large for a session, which keeps all changes in memory and cannot be asked for its size.
 * Their shadow tables are compared with a copy instead (`table-copy.ts`). A wrong guess costs time or memory, but gives the same content.
 */
import { foldCase, identifierOf, tokenize, topLevelTokenIndexes, withEdits } from '../../sql-text/interface.ts';

/** A statement calls this for each row of a virtual table that it is about to change. It returns 1, or ends the statement. */
export const virtualRowFunctionName = '_quorate_virtual_row';

/** Makes a statement that can change any number of rows call `virtualRowFunctionName`. Other statements are returned unchanged. */
export function withCountedRows(sql: string): string {
  const tokens = tokenize(sql);
  const outer = topLevelTokenIndexes(tokens).flatMap((i) => tokens[i] ?? []);
  const find = (...words: string[]) => outer.find(({ kind, text }) => kind === 'word' && words.includes(text));
  const end = find('RETURNING')?.start ?? tokens.at(-1)?.end ?? 0;
  const surround = (start: number, before: string, after: string) =>
    withEdits(sql, [{ start, end, text: ` ${before}${sql.slice(start, end)}${after} ` }]);
  if (find('INTO') === undefined) {
    const where = find('WHERE');
    const target = outer.find((_, i) => outer[i + 1]?.text === 'SET');
    // SQLite evaluates a subquery that depends on the row after all other conditions, and inside the loop of its table.
    const count = `(SELECT ${virtualRowFunctionName}(${target ? `${sql.slice(target.start, target.end)}.` : ''}rowid))`;
    return where === undefined ? surround(end, '', `WHERE ${count}`) : surround(where.end, '(', `) AND ${count}`);
  }
  const select = find('SELECT');
  // As a subquery, a compound SELECT could convert the values of one part to the types of another.
  if (select === undefined || find('UNION', 'INTERSECT', 'EXCEPT') !== undefined) {
    return sql;
  }
  // The LIMIT keeps SQLite from moving the call into the outer loop of a join.
  return surround(select.start, 'SELECT * FROM (SELECT * FROM (', `) LIMIT -1) WHERE ${virtualRowFunctionName}()`);
}

/** https://www.sqlite.org/fts5.html#special_insert_commands */
const wholeIndexCommandPattern = /\b(?:rebuild|optimize|delete-all)\b/i;
const longestCommandLength = 'delete-all'.length;

/** Whether a statement is `INSERT INTO t (t) …` with a command that rewrites the whole full-text index. */
export function rewritesWholeIndex(sql: string, parameters: readonly unknown[]): boolean {
  const isCommand = (value: unknown) =>
    typeof value === 'string' && value.length <= longestCommandLength && wholeIndexCommandPattern.test(value);
  if (!wholeIndexCommandPattern.test(sql) && !parameters.some(isCommand)) {
    return false;
  }
  const names = tokenize(sql).map((token) => foldCase(identifierOf(sql, token)));
  const open = names.indexOf('(', names.indexOf('into'));
  const columns = names.slice(open + 1, names.indexOf(')', open)).join('');
  return columns === names[open - 1] || columns === `${names[open - 1]},rank`;
}
