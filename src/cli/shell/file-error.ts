import process from 'node:process';
import { asQuorateError, isQuorateError, QuorateError } from '../../errors/interface.ts';

/** Converts an error from reading a file. */
export function fileError(cause: unknown): QuorateError {
  if (isQuorateError(cause)) {
    return cause;
  }
  const { code, message } = asQuorateError(cause, 'IO_ERROR');
  const isNamed = cause instanceof Error && 'path' in cause;
  return new QuorateError(code, message, {
    cause,
    hint: isNamed ? `Check that the file exists and is readable. Relative paths start at ${process.cwd()}.` : undefined,
  });
}
