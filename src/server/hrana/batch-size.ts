import type { StatementText } from '../../sqlite/interface.ts';
import { GrowingHold } from '../decoding/decoded-requests.ts';
import { tooMany } from '../decoding/request-limits.ts';
import type { HranaContext } from './hrana-context.ts';
import type { WireStatement } from './request-decoder.ts';

/** The SQL of a batch may be this many times as long as a request. Clients store a text once, and name it in each step. */
const maxSqlFactor = 4;

/** Bytes of the heap for a parameter that has no value in the request: its name, and a place for its value. */
const parameterBytes = 24;

/**
 * Limits what the statements of a batch or sequence amount to, which the size of their request does not: each step can name a long
 * stored text, and `SELECT ?32766` has that many parameters.
 */
export class BatchSize {
  readonly #context: HranaContext;
  readonly #hold: GrowingHold;
  #sqlLength = 0;
  #parameters = 0;
  #heapBytes = 0;

  constructor(context: HranaContext, user: string) {
    this.#context = context;
    this.#hold = new GrowingHold(context.decoded, user);
  }

  /** @param given the step, whose own values are counted with its request. @throws QuorateError MESSAGE_TOO_LARGE, OVERLOADED */
  add({ sql, parameters }: StatementText, given?: WireStatement): void {
    const { limits, jsonLimits } = this.#context;
    this.#sqlLength += sql.length;
    this.#parameters += parameters.names.length;
    const maxSqlLength = maxSqlFactor * limits.hranaMaxRequestBytes;
    if (this.#sqlLength > maxSqlLength) {
      throw tooMany('characters of SQL', maxSqlLength);
    }
    // A parameter is at least two values, also when the batch is forwarded to a primary.
    const maxParameters = Math.floor(jsonLimits.maxValues / 2);
    if (this.#parameters > maxParameters) {
      throw tooMany('parameters', maxParameters);
    }
    const givenCount = given === undefined ? 0 : given.values.length + given.namedValues.length;
    this.#heapBytes += Math.max(0, parameters.names.length - givenCount) * parameterBytes;
    // Each step has its own copy of a stored text on the way to SQLite.
    this.#heapBytes += given !== undefined && 'sql' in given.sql ? 0 : sql.length;
    this.#hold.growTo(this.#heapBytes);
  }

  /** Call this when the statements have run; may be repeated. */
  release(): void {
    this.#hold.shrinkTo(0);
  }
}
