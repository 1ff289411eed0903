/** The `CREATE TABLE` statement for what somebody has entered in a form. */
import { ServerError } from './server.ts';
import { literal, quoted, textValue } from './sql.ts';

/** The declared types that the form offers, with their names for people. */
export const columnTypes = {
  TEXT: 'Text',
  INTEGER: 'Integer',
  REAL: 'Real number',
  BOOLEAN: 'Boolean',
  DATETIME: 'Date and time',
  BLOB: 'Blob',
} as const;

/** The primary key of a table, to which a new column can refer. */
export interface TableKey {
  readonly table: string;
  readonly column: string;
  readonly type: string;
}

export interface NewColumn {
  readonly name: string;
  readonly type: keyof typeof columnTypes | TableKey;
  /** As it was typed; empty for none. */
  readonly defaultText: string;
  readonly isRequired: boolean;
  readonly isUnique: boolean;
}

/** Every new table gets the key `id`. @throws ServerError if a name or a default cannot be used */
export function createTableSql(table: string, columns: readonly NewColumn[]): string {
  if (/^(sqlite|quorate)_/i.test(table)) {
    refuse(`the name ${table} is reserved`, 'Choose one that does not begin with sqlite_ or quorate_.');
  }
  const lines = ['"id" INTEGER PRIMARY KEY', ...columns.filter(isFilledIn).map(columnSql)];
  return `CREATE TABLE ${quoted(table)} (\n  ${lines.join(',\n  ')}\n)`;
}

/** A line of the form that nobody has touched is no column. */
function isFilledIn({ name, type, defaultText, isRequired, isUnique }: NewColumn): boolean {
  return name.trim() !== '' || type !== 'TEXT' || defaultText !== '' || isRequired || isUnique;
}

function columnSql(column: NewColumn): string {
  const { type, defaultText, isRequired, isUnique } = column;
  const name = column.name.trim();
  if (name === '') {
    refuse('a column has no name', 'Name it, or remove it.');
  }
  if (name.toLowerCase() === 'id') {
    refuse('the table has the column id already', 'Remove the second one, or give it another name.');
  }
  const declared = typeof type === 'string' ? type : keyType(type);
  const parts = [
    quoted(name),
    declared,
    isRequired && 'NOT NULL',
    isUnique && 'UNIQUE',
    defaultText !== '' && `DEFAULT ${defaultSql(name, declared, defaultText)}`,
    type === 'BOOLEAN' && `CHECK (${quoted(name)} IN (0, 1))`,
    typeof type !== 'string' && `REFERENCES ${quoted(type.table)} (${quoted(type.column)})`,
  ];
  return parts.filter((part) => part !== false).join(' ');
}

/** A declared type can be any text, so it is not copied into a statement. */
function keyType({ type }: TableKey): string {
  return /INT/i.test(type) ? 'INTEGER' : /BLOB/i.test(type) ? 'BLOB' : 'TEXT';
}

const defaultRules: Readonly<Record<string, { readonly pattern: RegExp; readonly example: string }>> = {
  INTEGER: { pattern: /^-?\d{1,18}$/, example: 'a whole number, such as 0' },
  REAL: { pattern: /^-?\d+(\.\d+)?$/, example: 'a number with a point, such as 2.5' },
  BOOLEAN: { pattern: /^(true|false|0|1)$/i, example: 'true or false' },
  DATETIME: {
    pattern: /^(now|\d{4}-\d\d-\d\d( \d\d:\d\d:\d\d)?)$/i,
    example: 'now, or a time such as 2030-01-31 12:00:00',
  },
  BLOB: { pattern: /^x'([0-9a-f]{2})*'$/i, example: "bytes in hexadecimal, such as x'00ff'" },
};

function defaultSql(column: string, type: string, text: string): string {
  const rule = defaultRules[type];
  if (rule === undefined) {
    return literal(textValue(text));
  }
  const value = text.trim();
  if (!rule.pattern.test(value)) {
    refuse(`the default of ${column} does not fit its type`, `Write ${rule.example}.`);
  }
  if (type === 'DATETIME') {
    return value.toLowerCase() === 'now' ? 'CURRENT_TIMESTAMP' : literal(textValue(value));
  }
  return value;
}

function refuse(message: string, hint: string): never {
  throw new ServerError('INVALID_ARGUMENT', message, hint);
}
