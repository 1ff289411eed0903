import { type Token, tokenize } from '../../src/sql-text/interface.ts';
import type { SqlValue, Statement } from '../../src/sqlite/driver/types.ts';
import type { RandomSource } from '../random-source.ts';

/** Values that SQLite converts, or that are at the edge of a type or of an encoding in the log. */
const oddValues: readonly (readonly SqlValue[])[] = [
  [null, 0, -1, 127, 128, -129, 2 ** 31, -(2 ** 31) - 1, 2 ** 53, 2n ** 53n + 1n, 2n ** 63n - 1000n, -(2n ** 63n), 3n],
  [-0, 1.5, 0.1, 1e-320, 1e18, 2 ** 63, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, Number.NaN],
  ['', '1', '-1', '2.0', ' 3', '4 ', '+5', '1e1', '0x2', '-0', '.5', '1e999', '9223372036854775808', 'Infinity'],
  ['12\0', '2\0', '1.5\0x'],
  ['\0', 'a\0b', 'a', 'A', 'a ', 'ä€😀', '\ud800', '\ufffd', '\ufeffa', 'tea '.repeat(40)],
  [new Uint8Array(), Uint8Array.of(0x31), Uint8Array.of(0, 0xff), new Uint8Array(200)],
];

/** Small numbers are the keys of existing rows. */
const keyValues = [-1, 1, 1, 2, 2, 3, 4, 5];

/** How parameters are written. */
const prefixes = ['?', '?', '?', '?', '?NNN', ':', '@', '$'];

/** A literal with its place in the text. */
interface Literal {
  readonly start: number;
  readonly end: number;
  readonly value: SqlValue;
}

/** A statement in which literals have become parameters, to be run many times with other values. */
export class RandomPrepared {
  readonly sql: string;
  readonly #source: RandomSource;
  readonly #values: readonly SqlValue[];
  /** The keys of named values; undefined for positional ones. */
  readonly #names: readonly string[] | undefined;

  constructor(source: RandomSource, text: string) {
    const share = source.pick([1, 1, 1, 1, 0.5, 0]);
    const literals = literalsOf(text).filter(() => source.chance(share));
    const prefix = source.pick(prefixes);
    const marks = literals.map((_, i) => (prefix === '?' ? '?' : prefix === '?NNN' ? `?${i + 1}` : `${prefix}p${i}`));
    this.sql = literals.reduceRight((sql, { start, end }, i) => sql.slice(0, start) + marks[i] + sql.slice(end), text);
    this.#source = source;
    this.#values = literals.map(({ value }) => value);
    const nameStart = source.pick([0, 1]);
    this.#names = prefix.startsWith('?') ? undefined : marks.map((mark) => mark.slice(nameStart));
  }

  /** @param variation the share of the values that differ from the original literals */
  bind(variation: number): Statement {
    const { sql } = this;
    if (this.#values.length === 0) {
      return { sql };
    }
    const values = this.#values.map((value) => (this.#source.chance(variation) ? this.#otherValue(value) : value));
    const parameters = this.#names
      ? Object.fromEntries(this.#names.map((name, i) => [name, values[i] ?? null]))
      : values;
    return this.#source.chance(0.1) ? { sql, parameters, exactNumbers: true } : { sql, parameters };
  }

  #otherValue(original: SqlValue): SqlValue {
    // As a rowid, the largest integer makes SQLite choose random ones, which ends the comparison with SQLite alone. So it is rare.
    if (this.#source.chance(0.0005)) {
      return 2n ** 63n - 1n;
    }
    if (this.#source.chance(0.45)) {
      return this.#source.pick(this.#source.pick(oddValues));
    }
    const key = this.#source.pick(keyValues);
    return this.#source.chance(typeof original === 'string' ? 0.8 : 0.1) ? String(key) : key;
  }
}

/** The literals that any value can replace. After LIMIT or as the size of a blob, a large one would make the tables large. */
function literalsOf(sql: string): Literal[] {
  const tokens = tokenize(sql);
  return tokens.flatMap((token, i) => {
    const value = literalValue(token);
    const before = tokens[i - 1];
    const isSize = before?.text === 'LIMIT' || tokens[i - 2]?.text === 'ZEROBLOB';
    if (value === undefined || isSize || before?.text === 'NOT' || before?.text === 'BY') {
      return [];
    }
    const isNegative = token.kind === 'number' && before?.text === '-' && before.end === token.start;
    return isNegative
      ? { start: before.start, end: token.end, value: -(value as number) }
      : { start: token.start, end: token.end, value };
  });
}

function literalValue({ kind, text }: Token): SqlValue | undefined {
  switch (kind) {
    case 'number':
      return Number(text);
    case 'string':
      return text.slice(1, -1);
    case 'blob':
      return Uint8Array.from(Buffer.from(text.slice(2, -1), 'hex'));
    default:
      return text === 'NULL' ? null : undefined;
  }
}
