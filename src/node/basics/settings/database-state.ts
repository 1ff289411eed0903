/** The lifecycle states of a database on a node, and the error that a request gets in each state in which the database is not open. */
import type { DatabaseFailure } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';

/** `idle`: closed because nobody uses it, until the next request. `unloaded`: closed until it is loaded again. */
export type DatabaseState = 'opening' | 'importing' | 'open' | 'idle' | 'unloaded' | 'failed';

/** Error for requests to a database that is unloaded until the node knows its group. Loading it could leave it writable without one. */
export function creationInDoubtError(name: string): QuorateError {
  return new QuorateError('DATABASE_UNLOADED', `database ${name} is unloaded`, {
    hint: 'Its creation was interrupted. This node completes or undoes it when the coordinator answers; try again then.',
  });
}

/** Error for requests to a database that is not open. */
export function notOpenError(name: string, state: DatabaseState, failure: DatabaseFailure | undefined): QuorateError {
  if (state === 'failed' && failure !== undefined) {
    const { code, message, hint } = failure;
    return new QuorateError(code, `database ${name} could not be opened: ${message}`, { hint });
  }
  if (state === 'unloaded') {
    return new QuorateError('DATABASE_UNLOADED', `database ${name} is unloaded`, {
      hint: `Load it with: quorate database load ${name}`,
    });
  }
  return new QuorateError('UNAVAILABLE', `database ${name} is ${state}`, { hint: 'Try again in a moment.' });
}
