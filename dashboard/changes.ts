import { openStream, ServerError } from './server.ts';

/** A value as change streams send it; docs/change-streams.md describes it. */
export type ChangedValue = string | number | null | Readonly<Record<string, string>>;
type ChangedRow = Readonly<Record<string, ChangedValue>>;

/** A changed row. */
export interface Change {
  /** `c` for a new row, `u` or `d`; `t` for the whole table. */
  readonly op: string;
  /** What has happened to the whole table. */
  readonly reason?: string;
  readonly before: ChangedRow | null;
  readonly after: ChangedRow | null;
  readonly ts_ms: number;
  readonly transaction: { readonly id: string; readonly total_order: number };
}

/** Milliseconds before a lost connection is opened again. */
const retryMs = 2_000;

/** Follows the changes of a table until the signal aborts. @throws ServerError for what a new connection does not solve */
export async function followChanges(
  database: string,
  table: string,
  onChanges: (changes: readonly Change[]) => void,
  signal: AbortSignal,
): Promise<void> {
  let token = '';
  while (!signal.aborted) {
    const query = new URLSearchParams({ tables: table, ...(token !== '' && { after: token }) });
    try {
      for await (const event of openStream(`v1/changes/${encodeURIComponent(database)}?${query}`, signal)) {
        token = event['id'] ?? token;
        const changes = changesOf(event);
        changes.length > 0 && onChanges(changes);
      }
    } catch (error) {
      const isLost = error instanceof ServerError && error.code === 'UNREACHABLE';
      if (!isLost && !signal.aborted) {
        throw error;
      }
    }
    await new Promise((resolve) => setTimeout(resolve, retryMs));
  }
}

/** @throws ServerError if the event ends the stream */
function changesOf({ event, data }: Readonly<Record<string, string>>): readonly Change[] {
  const content = JSON.parse(data || '{}') as { readonly changes?: readonly Change[] } & ServerError;
  if (event === 'error') {
    throw new ServerError(content.code, content.message, content.hint);
  }
  return content.changes ?? [];
}
