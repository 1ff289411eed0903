/** Reads a script from a file or a pipe. */
import type { Readable } from 'node:stream';
import { QuorateError } from '../../errors/interface.ts';
import { textOf } from '../../formats/interface.ts';
import { fileError } from './file-error.ts';

/**
 * The lines of a script, read on demand. Only LF ends a line, because other line separators may be part of a text.
 * @throws QuorateError IO_ERROR; INVALID_ARGUMENT if it is not UTF-8; UNSUPPORTED_STATEMENT for a dump of another system
 */
export function linesOf(input: Readable): AsyncGenerator<string> {
  return withoutForeignDump(allLines(input));
}

async function* allLines(input: Readable): AsyncGenerator<string> {
  let rest = '';
  try {
    for await (const text of textOf(input)) {
      const lines = (rest + text).split('\n');
      rest = lines.pop() ?? '';
      yield* lines;
    }
  } catch (cause) {
    if (!isClosed(cause)) {
      throw fileError(cause);
    }
  }
  if (rest !== '') {
    yield rest;
  }
}

/** Whether a stream ended because this process destroyed it. */
function isClosed(cause: unknown): boolean {
  return (cause as NodeJS.ErrnoException).code === 'ERR_STREAM_PREMATURE_CLOSE';
}

interface ForeignSystem {
  readonly name: string;
  /** A line of its dumps before the first table. SQLite takes none of them for a statement. */
  readonly line: RegExp;
  /** A program that copies its databases to SQLite files. */
  readonly converter: string;
}

const systems: readonly ForeignSystem[] = [
  {
    name: 'PostgreSQL',
    line: /^(?:\\(?:restrict|connect)\b|SET (?:statement_timeout|default_transaction_read_only|client_encoding)\b|SELECT pg_catalog\.)/,
    converter: 'db-to-sqlite',
  },
  { name: 'SQL Server', line: /^(?:USE \[|SET ANSI_NULLS\b|\/\*{6} Object:)/, converter: 'db-to-sqlite' },
  { name: 'MySQL or MariaDB', line: /^(?:\/\*M?!\d|SET\b)/i, converter: 'mysql-to-sqlite3' },
];

const blankOrComment = /^\s*(?:$|--|#|\/\*)/;

/**
 * Passes the lines of a script through, unless it begins like a dump of another database system. SQLite would refuse some of its
 * statements, and understand others differently.
 * @throws QuorateError UNSUPPORTED_STATEMENT before the first statement
 */
async function* withoutForeignDump(lines: AsyncIterable<string>): AsyncGenerator<string> {
  let isHead = true;
  for await (const line of lines) {
    const system = isHead ? systems.find((one) => one.line.test(line)) : undefined;
    if (system !== undefined) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', `this is a dump of ${system.name}; nothing of it was stored`, {
        hint: `Copy the database to a SQLite file, for example with ${system.converter}, then: quorate database import DATABASE FILE`,
      });
    }
    isHead &&= blankOrComment.test(line);
    yield line;
  }
}
