/**
 * Finds out whether the values that a schema statement makes SQLite store (stored generated columns and indexes) turn reals into text.
 * Each node computes these values itself, and versions of SQLite write a real with different numbers of digits.
 *
 * The types of expressions are inferred from the declared types of columns. A value without a declared type may be a real.
 */

import { type Affinity, affinityOf } from '../../formats/interface.ts';
import { foldCase, identifierOf, type Token, tokenize, topLevelTokenIndexes } from '../../sql-text/interface.ts';
import {
  createdTableName,
  type DefinitionPart,
  parseAddColumn,
  parseTableDefinition,
} from '../tables/schema-statements.ts';

/** What a real is turned into. SQLite formats reals in JSON with separate code. */
export type RealConversion = 'text' | 'json';

/** `real` means that the value may be a real. `text` includes blobs. */
type ValueType = 'integer' | 'text' | 'real';

/**
 * The conversions of reals in the stored values that a valid statement adds to the schema.
 * @param definitionOf the CREATE statement of an existing table, by its name in lower case
 */
export function realConversions(
  sql: string,
  definitionOf: (table: string) => string | undefined,
): ReadonlySet<RealConversion> {
  const partsOf = (table: string) => parseTableDefinition(definitionOf(foldCase(table)) ?? '').parts;
  if (createdTableName(sql) !== undefined) {
    const { parts } = parseTableDefinition(sql);
    return new TableExpressions(parts).conversionsInDefinitions(parts);
  }
  const added = parseAddColumn(sql);
  if (added !== undefined) {
    const { parts } = parseTableDefinition(`(${added.definition})`);
    return new TableExpressions([...partsOf(added.table), ...parts]).conversionsInDefinitions(parts);
  }
  const tokens = tokenize(sql);
  const isIndex = tokens[0]?.text === 'CREATE' && ['INDEX', 'UNIQUE'].includes(tokens[1]?.text ?? '');
  const on = tokens.findIndex(({ text }) => text === 'ON');
  const table = tokens[on + 1];
  return isIndex && table !== undefined
    ? new TableExpressions(partsOf(identifierOf(sql, table))).conversionsInIndex(sql.slice(table.end))
    : new Set();
}

/** Words that end the declared type of a column. */
const constraintWords = wordSet('CONSTRAINT PRIMARY NOT NULL UNIQUE CHECK DEFAULT COLLATE REFERENCES GENERATED AS');

/** The columns of one table, and the conversions in the expressions that were read so far. */
class TableExpressions {
  readonly conversions = new Set<RealConversion>();
  readonly #columns: ReadonlyMap<string | undefined, DefinitionPart>;
  readonly #types = new Map<string, ValueType>();

  constructor(parts: readonly DefinitionPart[]) {
    this.#columns = new Map(parts.map((part) => [part.column, part]));
  }

  /** Reads the stored columns among these parts of a table, and the columns that their UNIQUE constraints index. */
  conversionsInDefinitions(parts: readonly DefinitionPart[]): ReadonlySet<RealConversion> {
    for (const { sql, column, names } of parts) {
      const tokens = tokenize(sql);
      const isStored = topLevelTokenIndexes(tokens).some((i) => ['STORED', 'UNIQUE'].includes(tokens[i]?.text ?? ''));
      for (const name of !isStored ? [] : column === undefined ? names : [column]) {
        this.typeOf(name);
      }
    }
    return this.conversions;
  }

  /** @param sql `(terms) [WHERE condition]` */
  conversionsInIndex(sql: string): ReadonlySet<RealConversion> {
    const reader = new ExpressionReader(sql, this);
    reader.readList();
    if (reader.accept('WHERE')) {
      reader.readExpression();
    }
    return this.conversions;
  }

  /** The type of a column. The expression of a generated column is read once. */
  typeOf(name: string): ValueType {
    const column = this.#columns.get(name);
    if (column !== undefined && !this.#types.has(name)) {
      // SQLite accepts some cycles of generated columns until they are used.
      this.#types.set(name, 'real');
      this.#types.set(name, this.#readColumn(column.sql));
    }
    // Other names are the rowid, constants such as NULL, or strings in double quotes.
    return this.#types.get(name) ?? 'integer';
  }

  #readColumn(sql: string): ValueType {
    const tokens = tokenize(sql).slice(1);
    const constraint = tokens.find(({ text }) => constraintWords.has(text));
    const declared = sql.slice(tokens[0]?.start ?? sql.length, constraint?.start).trim();
    const as = topLevelTokenIndexes(tokens)
      .map((i) => tokens[i])
      .find((token) => token?.text === 'AS');
    const computed = as && widestType(new ExpressionReader(sql.slice(as.end), this).readList());
    if (computed === 'real' && nonStrictAffinity(declared) === 'TEXT') {
      this.conversions.add('text');
    }
    return declaredType(declared) ?? computed ?? 'real';
  }
}

/** Undefined for columns that take any value. Names such as DATETIME and UUID have numeric affinity, but are not meant for reals. */
function declaredType(declared: string): ValueType | undefined {
  const affinity = nonStrictAffinity(declared);
  if (declared === '' || declared.toUpperCase() === 'ANY') {
    return undefined;
  }
  if (affinity === 'REAL' || (affinity === 'NUMERIC' && /NUM|DEC|MONEY/i.test(declared))) {
    return 'real';
  }
  return affinity === 'INTEGER' || /BOOL/i.test(declared) ? 'integer' : 'text';
}

/** The affinity of a declared type in a table that is not STRICT. */
function nonStrictAffinity(typeName: string): Affinity {
  const isStrict = false;
  return affinityOf(typeName, isStrict);
}

function widestType(types: readonly ValueType[]): ValueType {
  return types.includes('real') ? 'real' : types.includes('text') ? 'text' : 'integer';
}

function wordSet(words: string): ReadonlySet<string> {
  return new Set(words.split(/\s+/));
}

/** Functions by what they do with their arguments. All others read them as text, and return text. */
const functionsByBehaviour = {
  returnReal:
    wordSet(`acos acosh asin asinh atan atan2 atanh cos cosh degrees exp julianday ln log log10 log2 mod pi pow power
    radians round sin sinh sqrt tan tanh`),
  returnArgument: wordSet('abs ceil ceiling coalesce floor if ifnull iif likely max min nullif trunc unlikely'),
  takeNumbers: wordSet('char date datetime time timediff typeof zeroblob'),
  takeNumbersReturnInteger: wordSet('likelihood sign unixepoch'),
  returnInteger: wordSet(
    'glob instr length like octet_length unicode json_array_length json_error_position json_valid',
  ),
};

/** Operators with an integer result, those with two characters first. */
const integerResultOperators = '<= >= <> != == << >> = < > & | AND OR IS IN BETWEEN ESCAPE'.split(' ');
const patternOperators = ['LIKE', 'GLOB'];
const arithmeticOperators = ['+', '-', '*', '/', '%'];

/** Infers the types of expressions that SQLite has accepted: https://www.sqlite.org/lang_expr.html */
class ExpressionReader {
  readonly #sql: string;
  readonly #tokens: readonly Token[];
  readonly #table: TableExpressions;
  #tokenIndex = 0;

  constructor(sql: string, table: TableExpressions) {
    this.#sql = sql;
    this.#tokens = tokenize(sql);
    this.#table = table;
  }

  /** Skips a keyword or an operator if it comes next. Each character of an operator is a token. */
  accept(text: string): boolean {
    const texts = /\w/.test(text) ? [text] : [...text];
    const isNext = texts.every((one, i) => this.#tokens[this.#tokenIndex + i]?.text === one);
    this.#tokenIndex += isNext ? texts.length : 0;
    return isNext;
  }

  #acceptAny(texts: readonly string[]): boolean {
    return texts.some((text) => this.accept(text));
  }

  /** Reads `(expression, …)`. */
  readList(): ValueType[] {
    const types: ValueType[] = [];
    this.accept('(');
    while (this.#tokenIndex < this.#tokens.length && !this.accept(')')) {
      types.push(this.readExpression());
      this.#acceptAny(['ASC', 'DESC']);
      this.accept(',');
    }
    return types;
  }

  readExpression(): ValueType {
    let last = this.#readArithmetic();
    for (let type = last; ; type = 'integer') {
      this.accept('NOT');
      if (this.#acceptAny(patternOperators)) {
        const subject = last;
        last = this.#readArithmetic();
        this.#recordConversion([subject, last]);
      } else if (this.#acceptAny(integerResultOperators)) {
        last = this.#readArithmetic();
      } else if (!this.#acceptAny(['ISNULL', 'NOTNULL', 'NULL'])) {
        return type;
      }
    }
  }

  #readArithmetic(): ValueType {
    const types = [this.#readConcatenation()];
    while (this.#acceptAny(arithmeticOperators)) {
      types.push(this.#readConcatenation());
    }
    // Arithmetic reads text as a number, which may be a real.
    return types.length > 1 && widestType(types) === 'text' ? 'real' : widestType(types);
  }

  #readConcatenation(): ValueType {
    let type = this.#readOperand();
    for (;;) {
      const operator = ['||', '->>', '->', 'COLLATE'].find((text) => this.accept(text));
      if (operator === undefined) {
        return type;
      }
      if (operator === 'COLLATE') {
        this.#tokenIndex += 1;
        continue;
      }
      const right = this.#readOperand();
      this.#recordConversion(operator === '||' ? [type, right] : []);
      type = operator === '->>' ? 'real' : 'text';
    }
  }

  #readOperand(): ValueType {
    // DISTINCT FROM is the end of the operator IS.
    if (this.#acceptAny(['-', '+', '~', 'NOT', 'DISTINCT', 'FROM'])) {
      return this.#readOperand();
    }
    if (this.accept('CASE')) {
      return this.#readCase();
    }
    const token = this.#tokens[this.#tokenIndex];
    if (token?.text === '(') {
      return widestType(this.readList());
    }
    this.#tokenIndex += 1;
    if (token?.kind === 'number') {
      return /^0x|^[\d_]+$/i.test(token.text) ? 'integer' : 'real';
    }
    return token === undefined || token.kind === 'blob' ? 'text' : this.#readColumnOrCall(token);
  }

  #readColumnOrCall(token: Token): ValueType {
    const name = foldCase(identifierOf(this.#sql, token));
    if (this.accept('.')) {
      return this.#readOperand();
    }
    if (this.#tokens[this.#tokenIndex]?.text === '(') {
      return name === 'cast' ? this.#readCast() : this.#readCall(name);
    }
    // In an index, SQLite takes a string for the name of a column.
    const type = this.#table.typeOf(name);
    return token.kind === 'string' ? 'text' : type;
  }

  #readCase(): ValueType {
    const results: ValueType[] = [];
    while (this.#tokenIndex < this.#tokens.length && !this.accept('END')) {
      const isResult = this.#acceptAny(['THEN', 'ELSE']);
      this.accept('WHEN');
      const type = this.readExpression();
      results.push(isResult ? type : 'integer');
    }
    return widestType(results);
  }

  #readCast(): ValueType {
    this.accept('(');
    const type = this.readExpression();
    this.accept('AS');
    const start = this.#tokenIndex;
    for (let depth = 1; depth > 0 && this.#tokenIndex < this.#tokens.length; this.#tokenIndex += 1) {
      const text = this.#tokens[this.#tokenIndex]?.text;
      depth += Number(text === '(') - Number(text === ')');
    }
    const words = this.#tokens.slice(start, this.#tokenIndex).map(({ text }) => text);
    const affinity = nonStrictAffinity(words.join(' '));
    if (affinity === 'TEXT' || affinity === 'BLOB') {
      this.#recordConversion([type]);
      return 'text';
    }
    return affinity === 'INTEGER' ? 'integer' : 'real';
  }

  #readCall(name: string): ValueType {
    const first = this.#tokens[this.#tokenIndex + 1];
    const format =
      first?.kind === 'string' && this.#tokens[this.#tokenIndex + 2]?.text === ',' ? first.text : undefined;
    const types = this.readList();
    if (functionsByBehaviour.returnReal.has(name) || /^jsonb?_extract$/.test(name)) {
      return 'real';
    }
    if (functionsByBehaviour.returnArgument.has(name)) {
      return widestType(types);
    }
    if (functionsByBehaviour.takeNumbersReturnInteger.has(name)) {
      return 'integer';
    }
    if (name.startsWith('json')) {
      // The other functions begin with a document.
      this.#recordConversion(/^jsonb?_(array|object|quote)$/.test(name) ? types : types.slice(1), 'json');
    } else if (['printf', 'format', 'strftime'].includes(name)) {
      this.#recordFormatConversions(format, types);
    } else if (!functionsByBehaviour.takeNumbers.has(name)) {
      this.#recordConversion(types);
    }
    return functionsByBehaviour.returnInteger.has(name) ? 'integer' : 'text';
  }

  /** Formats such as `%.2f` give the same digits in all versions. Others use the default digits or the maximum. */
  #recordFormatConversions(format: string | undefined, types: readonly ValueType[]): void {
    if (format?.includes('%J')) {
      this.#recordConversion(['real']);
    } else if (format === undefined || /%[^a-z%]*(?:!|[sqwz])/i.test(format)) {
      this.#recordConversion(types);
    }
  }

  #recordConversion(types: readonly ValueType[], conversion: RealConversion = 'text'): void {
    if (types.includes('real')) {
      this.#table.conversions.add(conversion);
    }
  }
}
