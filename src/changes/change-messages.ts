import type { SerializedError } from '../errors/interface.ts';
import { imagesJson, type RowEvent, rowJson, type StreamedTable } from '../sqlite/interface.ts';
import { withoutCopyMark } from './change-token.ts';
import type { ChangeMessage, ChangeRequest, DatabaseFiles } from './types.ts';

/** A message before its text is encoded as UTF-8. */
export interface TextMessage extends Omit<ChangeMessage, 'json'> {
  /** The transaction that it is from, or the last one before it. */
  readonly txId: number;
  readonly text: string;
  /** Set if the rest of the transaction follows. */
  readonly sent?: SentPart;
}

/** How much of a transaction was sent. */
export interface SentPart {
  /** Number of messages. */
  readonly part: number;
  /** `RowEvent.order` of the last change. */
  readonly order: number;
}

interface EncodedTransaction {
  readonly txId: number;
  readonly timeMs: number;
  /** Its position. */
  readonly id: string;
  /** The token after it, and the one before it. */
  readonly token: string;
  readonly previousToken: string;
}

interface EncoderOptions {
  readonly database: Pick<DatabaseFiles, 'name' | 'member'>;
  /** Version of Quorate. */
  readonly version: string;
  readonly messageBytes: number;
  readonly nowMs: () => number;
}

/** Writes changes as JSON in the format of Debezium: https://debezium.io/documentation/reference/stable/connectors/postgresql.html */
export class EventEncoder {
  readonly #options: EncoderOptions;
  /** The start of `source` of each table. */
  readonly #sources = new WeakMap<StreamedTable, string>();

  constructor(options: EncoderOptions) {
    this.#options = options;
  }

  /** The messages of one transaction, or the rest of them; none if it has no events. */
  *transaction(record: EncodedTransaction, events: Iterable<RowEvent>, sent?: SentPart): Generator<TextMessage> {
    const { token, previousToken } = record;
    const nowMs = this.#options.nowMs();
    let changes = '';
    let table: StreamedTable | undefined;
    let origin = '';
    let { part, order } = sent ?? { part: 0, order: 0 };
    for (const event of events) {
      if (event.order <= order) {
        continue;
      }
      if (changes.length >= this.#options.messageBytes) {
        part += 1;
        const text = `{"token":"${previousToken}","part":${part},"isLast":false,"changes":[${changes}]}`;
        // Another version can divide the transaction differently. What comes before this change was in earlier parts, in any case.
        const id = this.#unique(`${record.id}.${order}`);
        yield { kind: 'transaction', txId: record.txId, token: previousToken, id, text, sent: { part, order } };
        changes = '';
      }
      order = event.order;
      if (event.table !== table) {
        table = event.table;
        origin = this.#origin(record, table, nowMs);
      }
      changes += `${changes === '' ? '' : ','}${eventJson(event, origin)}`;
    }
    if (changes !== '') {
      const parts = part === 0 ? '' : `"part":${part + 1},"isLast":true,`;
      const text = `{"token":"${token}",${parts}"changes":[${changes}]}`;
      yield { kind: 'transaction', txId: record.txId, token, id: this.#unique(withoutCopyMark(token)), text };
    }
  }

  /** A message with existing rows, as they were after a transaction. */
  rows(txId: number, token: string, events: readonly RowEvent[]): TextMessage {
    const nowMs = this.#options.nowMs();
    const changes = events.map(({ table, after }) => {
      const source = `${this.#source(table)}"ts_ms":${nowMs},"snapshot":true,"txId":${txId}}`;
      const row = after && rowJson(table, after);
      return `{"op":"r","before":null,"after":${row},"source":${source},"ts_ms":${nowMs},"transaction":null}`;
    });
    const text = `{"token":"${token}","changes":[${changes.join(',')}]}`;
    return { kind: 'transaction', txId, token, id: this.#unique(`rows-${withoutCopyMark(token)}`), text };
  }

  heartbeat(txId: number, token: string): TextMessage {
    return { kind: 'heartbeat', txId, token, id: `heartbeat-${token}`, text: `{"token":"${token}","changes":[]}` };
  }

  /** What all changes of a table in a transaction have between their rows and their numbers. */
  #origin(record: EncodedTransaction, table: StreamedTable, nowMs: number): string {
    const source = `${this.#source(table)}"ts_ms":${record.timeMs},"snapshot":false,"txId":${record.txId}}`;
    const transaction = `{"id":"${this.#unique(record.id)}","total_order":`;
    // `join` makes one flat string, whereas V8 would walk through the pieces of a concatenation again for each change.
    return [',"source":', source, ',"ts_ms":', nowMs, ',"transaction":', transaction].join('');
  }

  /** The members of a multi-primary database have the same positions for different transactions. */
  #unique(id: string): string {
    const { member } = this.#options.database;
    return member === undefined ? id : `${member}-${id}`;
  }

  #source(table: StreamedTable): string {
    let source = this.#sources.get(table);
    if (source === undefined) {
      const { version, database } = this.#options;
      const { name, member } = database;
      const fields = { version, connector: 'quorate', name, db: name, member, table: table.shape.name };
      source = `${JSON.stringify(fields).slice(0, -1)},`;
      this.#sources.set(table, source);
    }
    return source;
  }
}

function eventJson(event: RowEvent, origin: string): string {
  return `${eventStart(event)}${imagesJson(event)}${origin}${event.order},"data_collection_order":${event.tableOrder}}}`;
}

function eventStart({ before, after, reset }: RowEvent): string {
  if (reset !== undefined) {
    // Debezium has `t` for a truncated table, whose rows are not listed either.
    return `${JSON.stringify({ op: 't', ...reset }).slice(0, -1)},`;
  }
  return before === undefined ? '{"op":"c",' : after === undefined ? '{"op":"d",' : '{"op":"u",';
}

/** What the node asks of the thread of the change streams. Each stream has a number. */
export type StreamCommand =
  | { readonly open: number; readonly database: DatabaseFiles; readonly request: ChangeRequest }
  /** The consumer has taken messages of this size. */
  | { readonly read: number; readonly bytes: number }
  | { readonly close: number };

/** What the thread reports. */
export type StreamReport =
  | { readonly opened: number }
  /** The stream no longer uses any files. */
  | { readonly closed: number }
  | { readonly failed: readonly number[]; readonly error: SerializedError }
  | { readonly streams: readonly number[]; readonly pack: MessagePack };

/** Messages for several streams, with one buffer for all texts, because that is cheaper to pass to another thread. */
interface MessagePack {
  readonly kinds: readonly ChangeMessage['kind'][];
  readonly tokens: readonly string[];
  readonly ids: readonly string[];
  /** Where the text of each message ends. */
  readonly ends: readonly number[];
  readonly bytes: Uint8Array<ArrayBuffer>;
}

export function packMessages(messages: readonly TextMessage[]): MessagePack {
  const sizeBytes = messages.reduce((sum, { text }) => sum + Buffer.byteLength(text), 0);
  const bytes = Buffer.from(new ArrayBuffer(sizeBytes));
  let end = 0;
  const ends = messages.map(({ text }) => {
    end += bytes.write(text, end);
    return end;
  });
  return {
    kinds: messages.map(({ kind }) => kind),
    tokens: messages.map(({ token }) => token),
    ids: messages.map(({ id }) => id),
    ends,
    bytes,
  };
}

export function unpackMessages({ kinds, tokens, ids, ends, bytes }: MessagePack): ChangeMessage[] {
  return kinds.map((kind, i) => ({
    kind,
    token: tokens[i] as string,
    id: ids[i] as string,
    json: bytes.subarray(i === 0 ? 0 : ends[i - 1], ends[i]),
  }));
}
