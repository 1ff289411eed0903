/** Checks of a schema change on the primary. They run after the statement, inside its savepoint, so that a refusal undoes it. */

import { QuorateError } from '../../errors/interface.ts';
import { calledFunctions } from '../driver/program-functions.ts';
import { soundexName } from '../driver/soundex.ts';
import { type ReplicaCapabilities, requireReplicaSupport } from '../encoding/later-features.ts';
import { openDatabaseFile } from '../files/database-file.ts';
import type { SchemaRow } from '../tables/schema-hash.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import { needsVectorFunctions } from '../vectors/vector-syntax.ts';
import { requireCompatibleSqlite } from './sqlite-differences.ts';

/** Refuses problems that only the changed schema reveals, such as the new name after RENAME TO. */
export function validateSchemaChange(
  before: SchemaSnapshot,
  after: SchemaSnapshot,
  createdTableName: string | undefined,
): void {
  for (const [name, table] of after.tables) {
    const becomesShadow = before.tables.get(name)?.kind === 'ordinary' || name === createdTableName;
    if (table.kind === 'shadow' && becomesShadow) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', `SQLite would treat table ${name} as part of a virtual table`, {
        hint: 'Give the table a name that does not start with the name of a full-text or R-Tree table.',
      });
    }
  }
  // SQLite miscounts the violations of deferred foreign keys in these tables; see `miscountedForeignKeysError`.
  const miscounted = after.miscountedTables.find((name) => !before.miscountedTables.includes(name));
  if (miscounted !== undefined) {
    throw miscountedForeignKeysError(miscounted);
  }
  const existingInternalNames = before.rows.internalNames;
  const reserved = after.rows.internalNames.find((name) => !existingInternalNames.includes(name));
  if (reserved !== undefined) {
    throw new QuorateError('UNSUPPORTED_STATEMENT', `the name ${reserved} is reserved`, {
      hint: 'Choose a name that does not start with _quorate_.',
    });
  }
}

/**
 * The error for a table with deferred foreign keys whose BEFORE trigger writes to the table itself. SQLite then counts violations with
 * outdated values, and can refuse a valid COMMIT.
 */
export function miscountedForeignKeysError(table: string): QuorateError {
  const what = `a BEFORE trigger of ${table} writes to it, and the table has deferred foreign keys`;
  return new QuorateError('UNSUPPORTED_STATEMENT', `${what}, whose violations SQLite then counts wrongly`, {
    hint: 'Use an AFTER trigger, or make the foreign keys immediate.',
    details: { table },
  });
}

/** @throws QuorateError UNSUPPORTED_STATEMENT for a schema statement that a known replica could not follow */
export function requireReplicasSupportSchema(
  before: SchemaSnapshot,
  sql: string,
  replicas: readonly ReplicaCapabilities[] = [],
): void {
  requireReplicaSupport('strings in double quotes in a schema', replicas, () =>
    hasDoubleQuotedStrings(before.rows.all, sql),
  );
  requireReplicaSupport('vector functions in a schema', replicas, () => needsVectorFunctions(sql));
  requireReplicaSupport('soundex() in a schema', replicas, () => calledFunctions(sql).has(soundexName));
  requireCompatibleSqlite({ sql, tables: before.tables }, replicas);
}

/** The part of an error message by which SQLite reports a string in double quotes. */
const doubleQuoteErrorText = 'should this be a string literal in single-quotes?';

/**
 * Whether a schema statement has strings in double quotes, which the earliest replicas refuse. SQLite takes them for names of columns, as
 * far as these exist, so it must run the statement to find out.
 * @param schema before the statement, in the order in which it was created
 * @param sql as it is logged
 */
function hasDoubleQuotedStrings(schema: Iterable<SchemaRow>, sql: string): boolean {
  using db = openDatabaseFile(':memory:', { enableDoubleQuotedStringLiterals: false });
  for (const row of schema) {
    failsOnDoubleQuotes(() => db.exec(row.sql ?? ''));
  }
  return failsOnDoubleQuotes(() => db.exec(sql));
}

function failsOnDoubleQuotes(action: () => void): boolean {
  try {
    action();
    return false;
  } catch (error) {
    // Other errors do not matter: some objects already exist because another one has created them, and this node's functions are missing
    // here.
    return (error as Error).message.includes(doubleQuoteErrorText);
  }
}
