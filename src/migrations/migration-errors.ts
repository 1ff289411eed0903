/** Explains why the transaction of a migration has failed, in terms of its file and with a remedy that a file can follow. */
import { QuorateError } from '../errors/interface.ts';
import { firstKeyword } from '../sql-text/interface.ts';
import { brokenReference } from './foreign-key-check.ts';
import type { Migration } from './migration-folder.ts';
import { baselineHint } from './schema-check.ts';

/** Characters of a failed statement that its error quotes. */
const maxQuoted = 200;

/** Remedies by the message of an error. */
const hints: readonly (readonly [RegExp, string])[] = [
  [/already exists|duplicate column name/, baselineHint],
  [
    /Cannot add a REFERENCES column/,
    'Begin the file with "PRAGMA foreign_keys = OFF;". The references are then checked before the commit.',
  ],
  [
    /foreign key mismatch/,
    'A foreign key must refer to a primary key, or to columns with a unique index. Create that index in the migration.',
  ],
  [
    /exceeds the limit of \d+ statements|too many (?:steps|statements)/,
    'Split the migration into several files, or insert many rows with each INSERT.',
  ],
];

/** @param sql the statement that has failed, if that is known. It may be one that is not in the file */
export function migrationError(
  { name, statements }: Migration,
  cause: QuorateError,
  sql: string | undefined,
): QuorateError {
  const details = { ...cause.details, migration: name };
  const reference = cause.message.split(brokenReference)[1];
  if (reference !== undefined) {
    return new QuorateError('CONSTRAINT_VIOLATION', `${name}: ${reference.replace(/'[^']*$/, '')}`, {
      details,
      hint: 'Nothing was changed. A migration that rebuilds a table or drops a parent runs without ON DELETE and ON UPDATE, so it must change the children itself.',
    });
  }
  const own = sql === undefined ? statements : statements.filter((one) => one === sql);
  const quoted =
    sql !== undefined && own.length > 0
      ? `The statement is: ${sql.replace(/\s+/g, ' ').slice(0, maxQuoted)}`
      : undefined;
  const hint =
    statementHint(own, cause) ?? hints.find(([pattern]) => pattern.test(cause.message))?.[1] ?? cause.hint ?? quoted;
  return new QuorateError(cause.code, `${name}: ${cause.message}`, { cause, details, hint });
}

/** @param candidates the statements of the file that may have failed */
function statementHint(candidates: readonly string[], { message }: QuorateError): string | undefined {
  if (message.includes('VACUUM') && candidates.some((sql) => firstKeyword(sql) === 'VACUUM')) {
    return 'Remove VACUUM from the file, and run it afterwards: quorate query --databases PATTERNS VACUUM';
  }
  if (message.includes('syntax error') && candidates.some((sql) => /^ALTER\s+TABLE\s.*\sALTER\s.*\sTO\s/is.test(sql))) {
    return 'Only libSQL has ALTER COLUMN … TO. Rebuild the table instead: create a new one, copy the rows, drop the old one, and rename the new one. Drizzle generates that with the dialect "sqlite".';
  }
  return undefined;
}
