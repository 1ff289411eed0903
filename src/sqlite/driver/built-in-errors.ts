/**
 * Keeps the error of one of Quorate's SQL functions while SQLite finalizes the aggregates of the failed statement. If the `result` of a
 * program's aggregate returned normally then, node:sqlite would forget the error, and the statement would seem to have no rows.
 */

type Callback<Values extends readonly unknown[], Result> = (...values: Values) => Result;

/** The writer is bundled apart from the program's functions, so the copies of this module on a thread share their state. */
const stateKey = Symbol.for('quorate.builtInError');
const globals = globalThis as { [stateKey]?: { error: unknown } };
globals[stateKey] ??= { error: undefined };
const recorded = globals[stateKey];

/** Call this when a statement begins or continues, because a recorded error then belongs to another one. */
export function forgetBuiltInError(): void {
  recorded.error = undefined;
}

/** Wraps a built-in function. */
export function recordingError<Values extends readonly unknown[], Result>(
  call: Callback<Values, Result>,
): Callback<Values, Result> {
  return (...values) => {
    try {
      return call(...values);
    } catch (error) {
      recorded.error = error;
      throw error;
    }
  };
}

/** Wraps a callback of the program. When it returns, its statement continues. */
export function forgettingError<Values extends readonly unknown[], Result>(
  call: Callback<Values, Result>,
): Callback<Values, Result> {
  return (...values) => {
    const result = call(...values);
    forgetBuiltInError();
    return result;
  };
}

/** Wraps the `result` of an aggregate. */
export function rethrowingError<State, Result>(result: (state: State) => Result): (state: State) => Result {
  return forgettingError((state) => {
    if (recorded.error !== undefined) {
      throw recorded.error;
    }
    return result(state);
  });
}
