import { type ProgramFunction, scalarFunction } from '../statements/program-functions.ts';
import type { SqlValue } from '../types.ts';

/** A function of a program that takes no arguments. */
export function testFunction(name: string, call: () => SqlValue): ProgramFunction {
  return scalarFunction({ name, length: 0, call });
}
