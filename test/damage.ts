/** Recognizes the errors that report damaged or diverged data. */
import { errorCodes } from '../src/errors/interface.ts';

/** DATA_LOSS, see https://grpc.io/docs/guides/status-codes/ */
const dataLossStatus = 15;

const dataLossCodes = Object.entries(errorCodes).flatMap(([code, { grpc }]) => (grpc === dataLossStatus ? [code] : []));

const damage = new RegExp(`\\b(${[...dataLossCodes, 'diverged', 'invariant broken'].join('|')})\\b`);

/** For tests that repeat a request until it succeeds: throws an error that reports damage, which another attempt must not hide. */
export function rethrowDamage(error: { readonly code?: unknown; readonly message?: string }): void {
  if (damage.test(`${String(error.code)} ${error.message}`)) {
    throw error;
  }
}
