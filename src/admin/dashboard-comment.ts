/** The dashboard puts this comment into the queries that fill its screens, so that statistics can tell them from those of users. */
const comment = ' /* dashboard */';

/** The comment follows the first word, because one before a statement is dropped when a text is split into statements. */
const firstWord = /^\s*\w+/;

/** Marks a statement as one of the dashboard. */
export function withDashboardComment(sql: string): string {
  return sql.replace(firstWord, `$&${comment}`);
}

/** Whether a statement is marked as one of the dashboard. */
export function hasDashboardComment(sql: string): boolean {
  return sql.startsWith(comment, firstWord.exec(sql)?.[0].length);
}
