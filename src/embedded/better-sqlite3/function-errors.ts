import { QuorateError } from '../../errors/interface.ts';
import { forgetBuiltInError } from '../../sqlite/interface.ts';

/**
 * Carries what a function of the program throws to the caller of the statement, unchanged.
 *
 * SQLite cannot do that. The writer keeps only the text of an error. And when a statement fails, SQLite still finalizes its aggregates;
 * node:sqlite forgets the error if that call succeeds, and the statement seems to have no rows. So after the first error, every function
 * fails until the statement has ended.
 */
export class FunctionErrors {
  #thrown: { readonly error: unknown } | undefined;

  /** Wraps a function that SQLite calls. */
  guard<Values extends readonly unknown[], Result>(call: (...values: Values) => Result): (...values: Values) => Result {
    return (...values) => {
      if (this.#thrown === undefined) {
        try {
          return call(...values);
        } catch (error) {
          this.#thrown = { error };
        }
      }
      throw new QuorateError('SQL_ERROR', 'a function of the program has failed');
    };
  }

  /** Call this before each statement. */
  clear(): void {
    this.#thrown = undefined;
    forgetBuiltInError();
  }

  /** @throws what a function has thrown since `clear` */
  rethrow(): void {
    if (this.#thrown !== undefined) {
      throw this.#thrown.error;
    }
  }
}
