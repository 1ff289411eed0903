/** The names of the tables, columns, indexes, views and triggers that statements leave, as far as their text shows. It needs no SQLite. */
import {
  firstKeyword,
  foldCase,
  identifierOf,
  type Token as SqlToken,
  tokenize as tokenizeSql,
  topLevelTokenIndexes,
} from '../sql-text/interface.ts';

/** What one statement does to an object. All names are in lower case. */
export type SchemaChange = { readonly type: string; readonly name: string } & (
  | {
      readonly kind: 'create';
      readonly isTemporary: boolean;
      readonly table: string;
      readonly columns: readonly string[];
    }
  | { readonly kind: 'drop' }
  | { readonly kind: 'rename'; readonly to: string }
  | { readonly kind: 'column'; readonly removed: string | undefined; readonly added: string | undefined }
);

const objectTypes = ['TABLE', 'INDEX', 'VIEW', 'TRIGGER'];
const constraintWords = ['CONSTRAINT', 'PRIMARY', 'UNIQUE', 'CHECK', 'FOREIGN'];

/** A token with the name that it would stand for. */
interface Token extends SqlToken {
  readonly name: string;
}

function tokenize(sql: string): Token[] {
  return tokenizeSql(sql).map((token) => ({ ...token, name: foldCase(identifierOf(sql, token)) }));
}

function nameOf(token: Token | undefined): string {
  return token?.name ?? '';
}

/** Every name that statements may refer to. */
export function mentionedNames(statements: readonly string[]): ReadonlySet<string> {
  // SQLite also takes a string for a name where no value can stand.
  const mayBeName = ({ kind }: Token, before: Token | undefined) =>
    kind === 'word' || kind === 'quoted' || (kind === 'string' && before?.kind === 'word');
  return new Set(
    statements.flatMap((sql) =>
      tokenize(sql)
        .filter((token, at, all) => mayBeName(token, all[at - 1]))
        .map(nameOf),
    ),
  );
}

/** The tables that the foreign keys in statements refer to. */
export function referencedTables(statements: readonly string[]): string[] {
  return statements
    .filter((sql) => /references/i.test(sql))
    .flatMap((sql) =>
      tokenize(sql)
        .filter((_, at, all) => all[at - 1]?.text === 'REFERENCES')
        .map(nameOf),
    );
}

/** The changes of the main schema, without those of temporary objects. */
export function schemaChangesOf(statements: readonly string[]): SchemaChange[] {
  const temporary = new Set<string>();
  const changes: SchemaChange[] = [];
  for (const { change, schema } of statements.flatMap((sql) => parseChange(sql) ?? [])) {
    const isTemporary =
      change.kind === 'create'
        ? change.isTemporary || (schema === '' && change.table !== change.name && temporary.has(change.table))
        : schema === 'temp' || (schema === '' && temporary.has(change.name));
    if (!isTemporary) {
      changes.push(change);
      continue;
    }
    temporary.delete(change.name);
    if (change.kind !== 'drop') {
      temporary.add(change.kind === 'rename' ? change.to : change.name);
    }
  }
  return changes;
}

function parseChange(sql: string): { readonly change: SchemaChange; readonly schema: string } | undefined {
  const verb = firstKeyword(sql);
  const tokens = ['CREATE', 'DROP', 'ALTER'].includes(verb) ? tokenize(sql) : [];
  const typeAt = tokens.findIndex(({ text }) => objectTypes.includes(text));
  if (typeAt < 0) {
    return undefined;
  }
  const nameAt = tokens[typeAt + 1]?.text === 'IF' ? tokens.findIndex(({ text }) => text === 'EXISTS') + 1 : typeAt + 1;
  const schema = tokens[nameAt + 1]?.text === '.' ? nameOf(tokens[nameAt]) : '';
  const [nameToken, ...rest] = tokens.slice(schema === '' ? nameAt : nameAt + 2);
  const object = { type: nameOf(tokens[typeAt]), name: nameOf(nameToken) };
  if (verb !== 'CREATE') {
    return { schema, change: verb === 'DROP' ? { ...object, kind: 'drop' } : parseAlter(object, rest) };
  }
  const isTemporary = schema === 'temp' || tokens[1]?.text.startsWith('TEMP') === true;
  const isAttached = object.type === 'index' || object.type === 'trigger';
  const table = isAttached ? nameOf(rest[rest.findIndex(({ text }) => text === 'ON') + 1]) : object.name;
  const columns = object.type === 'table' && rest[0]?.text === '(' ? columnsOf(rest) : [];
  return { schema, change: { ...object, kind: 'create', isTemporary, table, columns } };
}

/** @param body begins with the opening bracket */
function columnsOf(body: readonly Token[]): string[] {
  const commas = topLevelTokenIndexes(body, 1).filter((at) => body[at]?.text === ',');
  const firstTokens = [0, ...commas].map((at) => body[at + 1]);
  return firstTokens.filter((token) => !constraintWords.includes(token?.text ?? '')).map(nameOf);
}

function parseAlter(table: Pick<SchemaChange, 'type' | 'name'>, [action, ...rest]: readonly Token[]): SchemaChange {
  if (action?.text === 'RENAME' && rest[0]?.text === 'TO') {
    return { ...table, kind: 'rename', to: nameOf(rest[1]) };
  }
  const [column, , renamed] = rest.slice(rest[0]?.text === 'COLUMN' ? 1 : 0).map(nameOf);
  const verb = constraintWords.includes(rest[0]?.text ?? '') ? '' : action?.text;
  const added = verb === 'ADD' ? column : verb === 'RENAME' ? renamed : undefined;
  return { ...table, kind: 'column', added, removed: verb === 'DROP' || verb === 'RENAME' ? column : undefined };
}

interface OutlinedObject {
  readonly type: string;
  readonly name: string;
  /** The table or view with which it is dropped. */
  readonly table: string;
}

/** The objects that exist after some changes, as labels such as `table orders` and `column orders.total`. */
export function outlineAfter(changes: readonly SchemaChange[]): ReadonlySet<string> {
  const objects = changes.reduce<readonly OutlinedObject[]>(applyChange, []);
  const own = objects.filter(({ table }) => !/^(sqlite|_?quorate)_/.test(table));
  return new Set(
    own.map(({ type, name, table }) => (type === 'column' ? `column ${table}.${name}` : `${type} ${name}`)),
  );
}

function applyChange(objects: readonly OutlinedObject[], change: SchemaChange): readonly OutlinedObject[] {
  const { type, name } = change;
  const isChanged = (one: OutlinedObject) => one.type === type && one.name === name;
  const columnOf = (column: string) => ({ type: 'column', name: column, table: name });
  switch (change.kind) {
    case 'create':
      return objects.some(isChanged) ? objects : [...objects, change, ...change.columns.map(columnOf)];
    case 'drop':
      return objects.filter((one) => !isChanged(one) && (type === 'trigger' || one.table !== name));
    case 'rename':
      return objects.map((one) =>
        one.table === name ? { type: one.type, name: isChanged(one) ? change.to : one.name, table: change.to } : one,
      );
    case 'column': {
      const kept = objects.filter((one) => one.type !== 'column' || one.table !== name || one.name !== change.removed);
      return change.added === undefined ? kept : [...kept, columnOf(change.added)];
    }
  }
}
