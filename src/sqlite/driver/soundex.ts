/** `soundex()`, which better-sqlite3 has and the SQLite of Node.js lacks: https://www.sqlite.org/lang_corefunc.html#soundex */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { recordingError } from './built-in-errors.ts';
import { releasingValues } from './function-memory.ts';
import { sqlError } from './sqlite-errors.ts';
import type { SqlValue } from './types.ts';

export const soundexName = 'soundex';

/** The digit of each letter from A to Z; 0 for those that have none. */
const digits = '01230120022455012623010202';

const codeLength = 4;

export function registerSoundex(db: DatabaseSync): void {
  // SQLite prefers a function with a fixed number of arguments. This one takes any, so that a function of the program always wins.
  const options = { varargs: true, deterministic: true, useBigIntArguments: true };
  db.function(soundexName, options, releasingValues(recordingError(soundex), { keepsBlobs: false }));
}

function soundex(...values: SqlValue[]): string {
  if (values.length !== 1) {
    throw sqlError(`wrong number of arguments to function ${soundexName}()`);
  }
  const [, word] = /^[^A-Za-z\0]*([A-Za-z][^\0]*)/.exec(bytesOf(values[0] ?? null).toString('latin1')) ?? [];
  if (word === undefined) {
    return '?000';
  }
  let code = word.charAt(0).toUpperCase();
  for (let i = 1; i < word.length && code.length < codeLength; i++) {
    const digit = digitOf(word.charCodeAt(i));
    code += digit === '0' || digit === digitOf(word.charCodeAt(i - 1)) ? '' : digit;
  }
  return code.padEnd(codeLength, '0');
}

/** SQLite ignores the highest bit, so that bytes of other alphabets count as letters, too. */
function digitOf(byte: number): string {
  const letter = String.fromCharCode(byte & 0x7f).toUpperCase();
  return digits[letter.charCodeAt(0) - 'A'.charCodeAt(0)] ?? '0';
}

let castToText: StatementSync | undefined;

function bytesOf(value: SqlValue): Buffer {
  if (typeof value === 'number') {
    // SQLite writes an exponent, and with it a letter, for other numbers than JavaScript does.
    castToText ??= new DatabaseSync(':memory:').prepare('SELECT CAST(? AS TEXT) AS text');
    return Buffer.from(String(castToText.get(value)?.text));
  }
  return value instanceof Uint8Array ? Buffer.from(value) : Buffer.from(String(value ?? ''));
}
