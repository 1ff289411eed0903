/**
 * Limits for what a request becomes when it is decoded. Its size says little about that: two bytes can be an object that takes hundreds.
 * docs/security.md lists them.
 */
import { QuorateError } from '../../errors/interface.ts';

/** Limits for one request. */
export interface RequestLimits {
  /** In JSON: objects, arrays, strings, numbers and literals. In protobuf: fields, and the elements of packed lists. */
  readonly maxValues: number;
  /**
   * In JSON: the fields of all objects that differ in their names or order, for each of which V8 builds a class. In protobuf: the
   * values that are no parameters of SQL.
   */
  readonly maxFields: number;
}

/** Maximum nesting of a request. The deepest that makes sense, 64 conditions of a batch in each other, has about 140 levels. */
export const maxDepth = 500;

/** The default of hrana-max-request-bytes and max-message-bytes. */
const usualMaxBytes = 16 * 1024 * 1024;

/** The densest list that a Hrana client sends has two values in 16 bytes: `{"type":"null"},`. */
const usualMaxValues = usualMaxBytes / 8;

/** A statement has at most 32,766 named parameters in JSON. In protobuf, 10,000 statements have at most 70,000 other fields. */
const usualMaxFields = { json: 100_000, protobuf: 250_000 } as const;

/** The limits for requests of at most this size. They grow with a size above the default. */
export function requestLimits(format: keyof typeof usualMaxFields, maxBytes: number): RequestLimits {
  const factor = Math.max(1, maxBytes / usualMaxBytes);
  return { maxValues: Math.floor(usualMaxValues * factor), maxFields: Math.floor(usualMaxFields[format] * factor) };
}

/** For JSON that has no SQL parameters, such as the requests of administrators, whose values each take much longer to convert. */
export const commandLimits: RequestLimits = { maxValues: 50_000, maxFields: 10_000 };

/** The error for a request beyond a limit. @param what such as "values" */
export function tooMany(what: string, limit: number): QuorateError {
  return new QuorateError('MESSAGE_TOO_LARGE', `the request exceeds the limit of ${limit} ${what}`, {
    hint: 'Split it into several requests.',
    details: { limit },
  });
}

/** The error for a request that is nested too deeply. */
export function tooDeep(): QuorateError {
  return new QuorateError('MESSAGE_TOO_LARGE', `the request exceeds the limit of ${maxDepth} levels of nesting`, {
    hint: 'Send nested data as a text parameter.',
    details: { limit: maxDepth },
  });
}

/** What V8 takes at most for the parts of a decoded request, in bytes of its heap. */
export const heapCosts = {
  /** A small object, array or string, with the reference to it. */
  value: 64,
  /** A string with any character beyond Latin-1 has two bytes for each. */
  character: 2,
  /** A `Buffer`, without its content, which is outside of the heap. */
  buffer: 200,
  /** The class of an object with one more field. */
  distinctField: 200,
} as const;
