/**
 * Keeps a spreadsheet from running a user's text as a formula (https://owasp.org/www-community/attacks/CSV_Injection).
 *
 * An apostrophe goes before text that begins like a formula. It also goes after a semicolon, because spreadsheets that expect
 * semicolons begin a new cell there. Text that has such apostrophes already gets one more, so that removing one restores every text.
 */
const formulaStart = String.raw`(?=['\s]*[=+\-@＝＋－＠]|'*[\t\r])`;

const unescaped = new RegExp(`(^|;)${formulaStart}`, 'g');
const escaped = new RegExp(`(^|;)'${formulaStart}`, 'g');

/** See the top of this file. */
export function escapeFormulas(text: string): string {
  return text.replace(unescaped, "$1'");
}

/** The inverse of `escapeFormulas`. */
export function unescapeFormulas(text: string): string {
  return text.replace(escaped, '$1');
}
