import { type ProgramFunction, scalarFunction } from '../driver/program-functions.ts';
import type { SqlValue } from '../driver/types.ts';

/** A function of a program that takes no arguments. */
export function testFunction(name: string, call: () => SqlValue): ProgramFunction {
  return scalarFunction({ name, length: 0, call });
}
