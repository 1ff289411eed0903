import type { ProgramFunction } from '../statements/program-functions.ts';
import type { SqlValue } from '../types.ts';

/** A function without arguments that triggers may call, too. A primary does not allow that for functions of programs. */
export function testFunction(name: string, call: () => SqlValue): ProgramFunction {
  return { name, length: 0, isAggregate: false, register: (db) => db.function(name, call) };
}
