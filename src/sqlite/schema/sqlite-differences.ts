/**
 * The schema features that supported versions of SQLite treat differently. A primary refuses such a schema statement while a known replica
 * has a version that would fail on it or compute other values, because nodes at the same position must have the same content (invariant
 * I7).
 */
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, identifierOf, type Token, tokenize } from '../../sql-text/interface.ts';
import type { ReplicaCapabilities } from '../encoding/later-features.ts';
import { alterTokens, parseAddColumn, parseDropColumn, parseRename } from '../tables/schema-statements.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { realConversions } from './stored-expressions.ts';

/** The version of SQLite in this process, such as `3.53.4`. */
export const sqliteVersion: string = process.versions.sqlite ?? '';

/** A schema statement that this node has run. */
export interface SchemaStatement {
  /** As it is logged. */
  readonly sql: string;
  /** The tables before the statement. */
  readonly tables: ReadonlyMap<string, TableShape>;
}

/** Something in a schema that versions of SQLite treat differently. */
interface VersionDifference {
  /** The first version with the new behaviour. */
  readonly sinceVersion: string;
  /** The replicas that cannot follow a primary on the other side of `sinceVersion`. */
  readonly affects: 'older' | 'newer' | 'both';
  /** Subject of the error message. */
  readonly name: string;
  /** A remedy besides an upgrade. */
  readonly alternative?: string;
  isUsed(statement: SchemaStatement): boolean;
}

const constraintAdvice = 'Create a new table with the constraints, and copy the rows.';

const realConversionAdvice =
  "Declare columns that never hold reals as TEXT or INTEGER, use printf('%.2f', x), or use a generated column that is VIRTUAL and has no index.";

/** The differences between the versions of SQLite in supported versions of Node.js, from 3.51 to 3.54. */
const differences: readonly VersionDifference[] = [
  {
    // Older versions refuse a new CHECK that is NULL for a row, and cannot drop a foreign key.
    sinceVersion: '3.54.0',
    affects: 'older',
    name: 'adding a CHECK or dropping a constraint with ALTER TABLE',
    alternative: constraintAdvice,
    isUsed: addsOrDropsConstraint,
  },
  {
    sinceVersion: '3.52.0',
    affects: 'older',
    name: 'adding or dropping a constraint with ALTER TABLE',
    alternative: constraintAdvice,
    isUsed: (statement) => altersColumn(statement) || addsOrDropsConstraint(statement),
  },
  {
    sinceVersion: '3.52.0',
    affects: 'older',
    name: 'an alias for the table that a trigger changes',
    isUsed: aliasesTarget,
  },
  addedFunctionsDifference('3.52.0', ['json_array_insert', 'jsonb_array_insert']),
  addedFunctionsDifference('3.53.0', ['median', 'percentile', 'percentile_cont', 'percentile_disc']),
  {
    sinceVersion: '3.52.0',
    affects: 'both',
    name: 'a stored generated column or an index that may turn a real into text',
    alternative: realConversionAdvice,
    isUsed: (statement) => conversionsOf(statement).has('text'),
  },
  {
    sinceVersion: '3.53.2',
    affects: 'both',
    name: 'a stored generated column or an index that may put a real into JSON',
    alternative: realConversionAdvice,
    isUsed: (statement) => conversionsOf(statement).has('json'),
  },
  {
    sinceVersion: '3.54.0',
    affects: 'both',
    name: "the date modifiers 'end of …' and 'weekday -N'",
    isUsed: hasNewDateModifier,
  },
  {
    sinceVersion: '3.54.0',
    affects: 'both',
    name: 'the conversions %j and %J of printf()',
    isUsed: hasJsonConversion,
  },
  {
    sinceVersion: '3.54.0',
    affects: 'newer',
    name: 'ALTER TABLE with a column named rowid, _rowid_ or oid',
    isUsed: altersRowidName,
  },
];

/**
 * Refuses a schema statement that a replica with another version of SQLite cannot apply, or applies with other results. Replicas that do
 * not send their versions refuse nothing: most of them have the same SQLite, and earlier versions of Quorate did not check it.
 * @param localVersion version of SQLite on this node
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function requireCompatibleSqlite(
  statement: SchemaStatement,
  replicas: readonly ReplicaCapabilities[],
  localVersion = sqliteVersion,
): void {
  for (const difference of differences) {
    const affected = replicas.filter(
      ({ versions }) => versions && isAffected(difference, localVersion, versions.sqlite),
    );
    if (affected.length > 0 && difference.isUsed(statement)) {
      throw incompatibilityError(difference, localVersion, affected);
    }
  }
}

function isAffected({ sinceVersion, affects }: VersionDifference, localVersion: string, other: string): boolean {
  const isOlder = isOlderVersion(other, sinceVersion);
  return isOlder !== isOlderVersion(localVersion, sinceVersion) && affects !== (isOlder ? 'newer' : 'older');
}

function isOlderVersion(version: string, other: string): boolean {
  return version.localeCompare(other, 'en', { numeric: true }) < 0;
}

function incompatibilityError(
  { name, sinceVersion, alternative }: VersionDifference,
  localVersion: string,
  affected: readonly ReplicaCapabilities[],
): QuorateError {
  const names = affected.map(({ replicaName }) => replicaName).join(', ');
  const described = affected.map(({ replicaName, versions }) => `${replicaName} has ${versions?.sqlite}`).join(', ');
  const outdated = isOlderVersion(localVersion, sinceVersion) ? 'this node' : names;
  const remedies = [
    `Upgrade Node.js on ${outdated} first, to a version with SQLite ${sinceVersion} or later.`,
    ...(alternative === undefined ? [] : [alternative]),
    'To forget a replica that is gone for good: quorate database forget-replica DATABASE REPLICA',
  ];
  const message = `${name}: replicas with another version of SQLite cannot follow: this node has ${localVersion}, ${described}`;
  return new QuorateError('UNSUPPORTED_STATEMENT', message, { hint: remedies.join(' '), details: { replicas: names } });
}

/** `ALTER [COLUMN] …`, which sets or drops NOT NULL. */
function altersColumn({ sql }: SchemaStatement): boolean {
  return alterTokens(sql)[1]?.text === 'ALTER';
}

/** `ADD CONSTRAINT`, `ADD CHECK` and `DROP CONSTRAINT`. A column cannot have these names without quotes. */
function addsOrDropsConstraint({ sql }: SchemaStatement): boolean {
  const object = alterTokens(sql)[2]?.text;
  return object === 'CONSTRAINT' || object === 'CHECK';
}

/** `UPDATE [OR action] table AS`, `DELETE FROM table AS` and `INTO table AS`, which only a trigger can contain. */
function aliasesTarget({ sql }: SchemaStatement): boolean {
  const words = tokenize(sql).map(({ text }) => text);
  return words.some((word, i) => {
    const table = word === 'DELETE' ? i + 2 : words[i + 1] === 'OR' ? i + 3 : i + 1;
    return ['UPDATE', 'DELETE', 'INTO'].includes(word) && words[table + 1] === 'AS';
  });
}

/** Older versions accept calls in views, triggers and defaults, but then fail in reads, or in writes after a failover. */
function addedFunctionsDifference(sinceVersion: string, names: readonly string[]): VersionDifference {
  const name = `the functions ${names.join(', ')}`;
  return { sinceVersion, affects: 'older', name, isUsed: ({ sql }) => callsAnyFunction(sql, names) };
}

/** After these words, a name with a bracket is a table with its columns. */
const keywordsBeforeTable: ReadonlySet<string> = new Set(
  'TABLE VIEW EXISTS INTO REFERENCES ON WITH RECURSIVE .'.split(' '),
);

function callsAnyFunction(sql: string, names: readonly string[]): boolean {
  const tokens = tokenize(sql);
  const isCall = (i: number) => tokens[i + 1]?.text === '(' && !keywordsBeforeTable.has(tokens[i - 1]?.text ?? '');
  return tokens.some((token, i) => isCall(i) && names.includes(foldCase(identifierOf(sql, token))));
}

const dateFunctions = ['date', 'time', 'datetime', 'julianday', 'unixepoch', 'strftime'];

/** Older versions return NULL for them. */
function hasNewDateModifier({ sql }: SchemaStatement): boolean {
  const isModifier = ({ text }: Token) => /^'(?:end of (?:day|month|year)|weekday -\d)'$/i.test(text);
  return tokenize(sql).some(isModifier) && callsAnyFunction(sql, dateFunctions);
}

/** Older versions end the result at these conversions. Only the format is searched, because `strftime` has others with the same letters. */
function hasJsonConversion({ sql }: SchemaStatement): boolean {
  const tokens = tokenize(sql);
  return tokens.some((token, i) => {
    const isCall = ['printf', 'format'].includes(foldCase(identifierOf(sql, token))) && tokens[i + 1]?.text === '(';
    const format = tokens[i + 2];
    return isCall && format?.kind === 'string' && /%[-+ #!,.*\dl]*j/i.test(format.text.replaceAll('%%', ''));
  });
}

function altersRowidName(statement: SchemaStatement): boolean {
  const { sql } = statement;
  const rename = parseRename(sql);
  const altered = rename ?? parseAddColumn(sql) ?? parseDropColumn(sql);
  if (altered?.column === undefined || tableOf(statement, foldCase(altered.table))?.keyedByPrimaryKey) {
    return false;
  }
  return [altered.column, rename?.to ?? ''].some((name) => /^(?:rowid|_rowid_|oid)$/i.test(name));
}

/** What the stored generated columns and indexes of a statement may turn a real into: text, JSON, or both. */
function conversionsOf(statement: SchemaStatement) {
  return realConversions(statement.sql, (name) => tableOf(statement, name)?.sql);
}

function tableOf({ tables }: SchemaStatement, name: string): TableShape | undefined {
  return tables.values().find(({ foldedName }) => foldedName === name);
}
