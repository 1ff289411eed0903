/** What the row editor stores for the text in a field. */
import { bytesOfHex, type ColumnType, convertField, flawText, valueText } from '../src/formats/interface.ts';
import { cellValueOf, hexOf, plainText, type SqlValue, sqlValueOf } from './sql.ts';

/** What a field shows; null while its box "NULL" is ticked. */
export type Draft = string | null;

/** The value for a draft, with a remark if it will read differently; or why there is none. */
export type DraftValue = { readonly value: SqlValue; readonly remark?: string } | { readonly problem: string };

/** What a field shows before it is edited. */
export function draftOf(value: SqlValue): Draft {
  if (value.type === 'null') {
    return null;
  }
  if (value.type === 'float') {
    return valueText(cellValueOf(value));
  }
  return value.type === 'blob' ? hexOf(value.base64) : plainText(value);
}

/** Whether a field has the bytes of a blob as hexadecimal digits. */
export function isHexField({ type }: ColumnType, before: SqlValue | undefined): boolean {
  return before === undefined || before.type === 'null' ? /^blob$/i.test(type) : before.type === 'blob';
}

/** Converts a draft by the rules of an import. In a column without a type, a text stays a text, and a blob a blob. */
export function valueOfDraft(draft: Draft, column: ColumnType, before: SqlValue | undefined): DraftValue {
  if (draft === null) {
    return { value: { type: 'null' } };
  }
  if (isHexField(column, before)) {
    const bytes = bytesOfHex(draft.replace(/\s/g, ''));
    return bytes === undefined
      ? { problem: 'Write two hexadecimal digits for each byte.' }
      : { value: sqlValueOf(bytes) };
  }
  const syntax = before?.type === 'text' || draft === '' ? 'quoted' : 'bare';
  const conversion = convertField({ text: draft, syntax }, column, { isTyped: true, hasDecimalComma: false });
  if ('problem' in conversion) {
    return { problem: `${conversion.problem}. Write numbers like 1234.5.` };
  }
  const value = sqlValueOf(conversion.value);
  const { flaw } = conversion;
  if (flaw !== undefined && flaw !== 'changed') {
    return { problem: `${flawText(flaw, draft, column, conversion.value)}. Write dates like 2026-11-23.` };
  }
  const isAltered = conversion.isRespelled === true || conversion.value === null;
  return isAltered ? { value, remark: `This is stored as ${valueText(conversion.value) || 'NULL'}.` } : { value };
}

const lineEnds = /\r\n|\r|\n/g;

/**
 * Applies an edit to a text. A textarea turns every line end into LF, so its value would change lines that the user has not touched.
 * Only the part between the unchanged beginning and end is taken from it.
 */
export function applyEdit(text: string, shown: string): string {
  const before = text.replace(lineEnds, '\n');
  const shortest = Math.min(before.length, shown.length);
  let prefix = 0;
  while (prefix < shortest && before[prefix] === shown[prefix]) {
    prefix += 1;
  }
  let suffix = 0;
  while (suffix < shortest - prefix && before.at(-1 - suffix) === shown.at(-1 - suffix)) {
    suffix += 1;
  }
  const start = offsetIn(text, prefix);
  const end = offsetIn(text, before.length - suffix);
  const replacedEnds: string[] = text.slice(start, end).match(lineEnds) ?? [];
  const usualEnd = text.match(lineEnds)?.[0] ?? '\n';
  const typed = shown.slice(prefix, shown.length - suffix).replace(/\n/g, () => replacedEnds.shift() ?? usualEnd);
  return text.slice(0, start) + typed + text.slice(end);
}

/** The offset in a text that corresponds to one in its textarea. */
function offsetIn(text: string, shownOffset: number): number {
  let offset = 0;
  for (let count = 0; count < shownOffset; count++) {
    offset += text.startsWith('\r\n', offset) ? 2 : 1;
  }
  return offset;
}
