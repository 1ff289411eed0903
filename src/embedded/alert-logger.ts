import { isAlert, type Logger, nullLogger, warn } from '../runtime/interface.ts';

function warnIfAlert(fields: Readonly<Record<string, unknown>>, message: string): void {
  if (isAlert(fields)) {
    const { code, hint } = fields;
    const text = hint === undefined || hint === '' ? message : `${message}. ${hint}`;
    warn(text, { type: 'QuorateWarning', ...(typeof code === 'string' && { code }) });
  }
}

/** The logger of an application that has given none. It turns alerts into warnings of the process, and drops all other messages. */
export const alertLogger: Logger = { ...nullLogger, warn: warnIfAlert, error: warnIfAlert };
