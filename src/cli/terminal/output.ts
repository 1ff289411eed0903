import type { QuorateError } from '../../errors/interface.ts';
import type { ScreenSize } from './text-table.ts';

/** Where a command writes: a terminal, a pipe, or a test. */
export interface Streams {
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  /** The size of the terminal, if `out` is one. */
  readonly terminal?: ScreenSize | undefined;
  /** Resolves when `out` can take more data. For large output. @throws QuorateError DISK_FULL, IO_ERROR if it is incomplete */
  readonly drained?: () => Promise<void>;
}

/** JSON in which integers beyond 2^53 keep all their digits. */
export function toJson(value: unknown): string {
  return JSON.stringify(value, (_key, part: unknown) => {
    if (typeof part === 'bigint') {
      return rawJson(part.toString());
    }
    if (typeof part === 'number' && !Number.isFinite(part)) {
      return { real: String(part) };
    }
    return part;
  });
}

/** JSON.rawJSON of ECMAScript 2026 (https://github.com/tc39/proposal-json-parse-with-source), not in the type library yet. */
function rawJson(text: string): unknown {
  return (JSON as unknown as { rawJSON(text: string): unknown }).rawJSON(text);
}

/** Writes `error: …` and `hint: …`, or one JSON object. */
export function writeError(streams: Streams, error: QuorateError, json: boolean): void {
  if (json) {
    streams.err(`${toJson({ error: error.serialize() })}\n`);
    return;
  }
  streams.err(`error: ${error.message} (${error.code})\n`);
  if (error.hint !== undefined && error.hint !== '') {
    streams.err(`hint: ${error.hint}\n`);
  }
}

/** Writes warnings, such as why a part of the answer may be missing. */
export function writeProblems(streams: Streams, problems: readonly string[]): void {
  for (const problem of problems) {
    streams.err(`warning: ${problem}\n`);
  }
}
