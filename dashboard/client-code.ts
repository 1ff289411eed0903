/** Programs that connect to a database and print some rows, one for each client. They read the token from the environment. */
import { quoted } from './sql.ts';
import type { Column, Table } from './tables.ts';

export interface ConnectionTarget {
  readonly database: string;
  /** With the name of the database and a slash at its end. */
  readonly url: string;
  /** Addresses of the nodes that have the database. */
  readonly nodes: readonly string[];
  /** The table to read; undefined if there is none. */
  readonly table: Table | undefined;
}

export interface ExampleProgram {
  /** The command that installs its packages; absent if that is Quorate itself. */
  readonly install?: string;
  /** Contents by file name. */
  readonly files: Readonly<Record<string, string>>;
  readonly run: string;
}

export const tokenVariable = 'DATABASE_TOKEN';

const token = `process.env.${tokenVariable}`;
const run = 'node --env-file=.env app.mjs';

/** A string literal of JavaScript. */
function stringOf(text: string): string {
  const escaped = JSON.stringify(text).slice(1, -1);
  return `'${escaped.replaceAll('\\"', '"').replaceAll("'", "\\'")}'`;
}

function queryOf(table: Table | undefined): string {
  return stringOf(table === undefined ? 'SELECT datetime() AS now' : `SELECT * FROM ${quoted(table.name)} LIMIT 10`);
}

/** `order items` becomes `orderItems`. */
function identifierOf(name: string, otherwise: string): string {
  const words = name.match(/[A-Za-z][A-Za-z0-9]*/g) ?? [otherwise];
  const joined = words.map(capitalized).join('');
  return joined.charAt(0).toLowerCase() + joined.slice(1);
}

function capitalized(word: string): string {
  return word.charAt(0).toUpperCase() + word.slice(1);
}

export function quorateProgram({ database, nodes, table }: ConnectionTarget): ExampleProgram {
  const code = `import { connect } from 'quorate/client';

const db = await connect({
  nodes: [${nodes.map(stringOf).join(', ')}],
  database: ${stringOf(database)},
  token: ${token},
});

console.log(await db.all(${queryOf(table)}));
await db.close();
`;
  return { files: { 'app.mjs': code }, run };
}

function libsqlOptions(url: string): string {
  return `{\n  url: ${stringOf(url)},\n  authToken: ${token},\n  // For integers beyond 2^53, add intMode: 'bigint'.\n}`;
}

export function libsqlProgram({ url, table }: ConnectionTarget): ExampleProgram {
  const code = `import { createClient } from '@libsql/client';

const client = createClient(${libsqlOptions(url)});

const { rows } = await client.execute(${queryOf(table)});
console.log(rows);
client.close();
`;
  return { install: 'npm install @libsql/client', files: { 'app.mjs': code }, run };
}

/** How the ORMs describe a declared type. The first pattern that fits counts, as in SQLite's rules for affinity. */
const ormTypes = [
  { pattern: /^BOOL/i, drizzle: 'integer', mode: 'boolean', prisma: 'Boolean' },
  { pattern: /^BIGINT/i, drizzle: 'integer', prisma: 'BigInt' },
  { pattern: /INT/i, drizzle: 'integer', prisma: 'Int' },
  { pattern: /CHAR|CLOB|TEXT/i, drizzle: 'text', prisma: 'String' },
  { pattern: /BLOB/i, drizzle: 'blob', mode: 'buffer', prisma: 'Bytes' },
  { pattern: /REAL|FLOA|DOUB/i, drizzle: 'real', prisma: 'Float' },
  { pattern: /^(DATE|TIMESTAMP)/i, drizzle: 'text', prisma: 'DateTime' },
  { pattern: /^(DECIMAL|NUMERIC)/i, drizzle: 'numeric', prisma: 'Decimal' },
];

/** Drizzle returns the values of a `text` column as they are. Prisma has no type for a column that can hold anything. */
function ormTypeOf({ type }: Column): { readonly drizzle: string; readonly mode?: string; readonly prisma?: string } {
  return ormTypes.find(({ pattern }) => pattern.test(type)) ?? { drizzle: 'text' };
}

function keysOf({ columns }: Table): readonly Column[] {
  return columns.filter(({ isKey }) => isKey);
}

export function drizzleProgram({ url, table }: ConnectionTarget): ExampleProgram {
  const builders = new Set(['sqliteTable', ...(table?.columns ?? []).map((column) => ormTypeOf(column).drizzle)]);
  const hasSql = table?.columns.some(({ defaultSql, isGenerated }) => defaultSql !== '' && !isGenerated) ?? true;
  const imports = [
    "import { createClient } from '@libsql/client';",
    ...(hasSql ? ["import { sql } from 'drizzle-orm';"] : []),
    "import { drizzle } from 'drizzle-orm/libsql';",
    ...(table === undefined ? [] : [`import { ${[...builders].sort().join(', ')} } from 'drizzle-orm/sqlite-core';`]),
  ];
  const code = `${imports.join('\n')}

const client = createClient(${libsqlOptions(url)});
const db = drizzle(client);

${table === undefined ? `console.log(await db.all(sql.raw(${queryOf(table)})));` : drizzleQuery(table)}
client.close();
`;
  return { install: 'npm install drizzle-orm @libsql/client', files: { 'app.mjs': code }, run };
}

function drizzleQuery(table: Table): string {
  const variable = `${identifierOf(table.name, 'example')}Table`;
  const stored = table.columns.filter(({ isGenerated }) => !isGenerated);
  return `const ${variable} = sqliteTable(${stringOf(table.name)}, {
${stored.map((column) => `  ${drizzleColumn(column, table)},`).join('\n')}
});

console.log(await db.select().from(${variable}).limit(10));`;
}

function drizzleColumn(column: Column, table: Table): string {
  const { name, isKey, isRequired, defaultSql } = column;
  const { drizzle, mode } = ormTypeOf(column);
  return [
    /^[A-Za-z]\w*$/.test(name) ? name : stringOf(name),
    `: ${drizzle}(${mode === undefined ? '' : `{ mode: '${mode}' }`})`,
    isKey && keysOf(table).length === 1 ? '.primaryKey()' : '',
    isRequired ? '.notNull()' : '',
    defaultSql === '' ? '' : `.default(sql.raw(${stringOf(defaultSql)}))`,
  ].join('');
}

export function prismaProgram({ url, table }: ConnectionTarget): ExampleProgram {
  const hasModel = table !== undefined && fitsPrisma(table);
  const schema = `generator client {
  provider               = "prisma-client"
  output                 = "./generated"
  moduleFormat           = "esm"
  generatedFileExtension = "mts"
  importFileExtension    = "mts"
}

datasource db {
  provider = "sqlite"
}
${hasModel ? prismaModel(table) : ''}`;
  const query = hasModel ? `${modelOf(table)}.findMany({ take: 10 })` : `$queryRawUnsafe(${queryOf(table)})`;
  const code = `import { PrismaLibSql } from '@prisma/adapter-libsql';
import { PrismaClient } from './generated/client.mts';

const adapter = new PrismaLibSql(${libsqlOptions(url)});
const prisma = new PrismaClient({ adapter });

console.log(await prisma.${query});
await prisma.$disconnect();
`;
  return {
    install: 'npm install prisma@7 @prisma/client@7 @prisma/adapter-libsql@7',
    files: { 'schema.prisma': schema, 'app.mjs': code },
    run: `npx prisma generate && ${run}`,
  };
}

/** A model needs a primary key, and names that stay different as identifiers. Prisma does not escape names in its SQL. */
function fitsPrisma(table: Table): boolean {
  const { name, columns } = table;
  const keys = keysOf(table);
  return (
    keys.length > 0 &&
    keys.every((key) => ormTypeOf(key).prisma !== undefined) &&
    new Set(columns.map(fieldOf)).size === columns.length &&
    [name, ...columns.map((column) => column.name)].every((text) => /^[\p{L}\p{N}_ -]+$/u.test(text))
  );
}

/** The name of a model as a property of the client. Prisma keeps the names of its own types for itself. */
function modelOf({ name }: Table): string {
  const model = identifierOf(name, 'example');
  return /^(string|int|bigInt|float|decimal|boolean|dateTime|json|bytes|prisma\w*)$/.test(model)
    ? `${model}Row`
    : model;
}

function fieldOf({ name }: Column): string {
  return identifierOf(name, 'field');
}

function prismaModel(table: Table): string {
  const keys = keysOf(table);
  const lines = [
    ...table.columns.flatMap((column) => prismaField(column, keys.length === 1)),
    ...(keys.length === 1 ? [] : [`@@id([${keys.map(fieldOf).join(', ')}])`]),
    `@@map("${table.name}")`,
  ];
  return `\nmodel ${capitalized(modelOf(table))} {\n  ${lines.join('\n  ')}\n}\n`;
}

/** Returns no line for a column without a type in Prisma. */
function prismaField(column: Column, hasOneKey: boolean): string[] {
  const { name, type, isKey, isRequired, isGenerated, defaultSql } = column;
  const { prisma } = ormTypeOf(column);
  const isId = isKey && hasOneKey;
  const isRowid = isId && type.toUpperCase() === 'INTEGER';
  const parts = [
    fieldOf(column),
    isKey || isRequired ? prisma : `${prisma}?`,
    isId && '@id',
    isRowid ? '@default(autoincrement())' : (defaultSql !== '' || isGenerated) && '@default(dbgenerated())',
    fieldOf(column) !== name && `@map("${name}")`,
  ];
  return prisma === undefined ? [] : [parts.filter((part) => part !== false).join(' ')];
}
