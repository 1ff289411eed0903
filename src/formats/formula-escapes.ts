/**
 * Keeps a spreadsheet from running a user's text as a formula (https://owasp.org/www-community/attacks/CSV_Injection).
 *
 * An apostrophe goes before text that begins like a formula. It also goes after a semicolon or a line end, because spreadsheets that
 * expect semicolons begin a new cell there. Text that has such apostrophes already gets one more, so that removing one restores every text.
 */
const sign = String.raw`[=+\-@＝＋－＠]`;
const atCellStart = String.raw`(?=['"\s]*${sign}|'*[\t\r])`;
const atLineStart = String.raw`(?=(?:['"]|[^\S\r\n])*${sign})`;

function places(mark: string): RegExp {
  return new RegExp(String.raw`(?<=^|;)${mark}${atCellStart}|(?<=[\r\n])${mark}${atLineStart}`, 'g');
}

const unescaped = places('');
const escaped = places("'");

/** See the top of this file. */
export function escapeFormulas(text: string): string {
  return text.replace(unescaped, "'");
}

/** The inverse of `escapeFormulas`. */
export function unescapeFormulas(text: string): string {
  return text.replace(escaped, '');
}
