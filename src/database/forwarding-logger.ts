/** Lets worker threads and child processes log through the node's logger: they send each entry as a message, and the node writes it. */
import type { Logger } from '../runtime/interface.ts';

export type LogLevel = keyof Logger;

/** A log entry sent from a thread or process to the node's logger. */
export interface LogEntry {
  readonly level: LogLevel;
  readonly fields: Readonly<Record<string, unknown>>;
  readonly message: string;
}

/** A logger that forwards its entries. */
export function forwardingLogger(forward: (entry: LogEntry) => void): Logger {
  const loggerFor = (level: LogLevel) => (fields: Readonly<Record<string, unknown>>, message: string) =>
    forward({ level, fields, message });
  return { debug: loggerFor('debug'), info: loggerFor('info'), warn: loggerFor('warn'), error: loggerFor('error') };
}

export function writeLogEntry(logger: Logger, entry: LogEntry): void {
  logger[entry.level](entry.fields, entry.message);
}
