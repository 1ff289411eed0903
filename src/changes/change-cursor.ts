import { contentPath, logPath, SharedPositions, sqlitePath } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import {
  decodeRecord,
  decodeRecords,
  LogReader,
  type LogRecord,
  type RecordBatch,
  readLogRange,
  readLogRecords,
} from '../log/interface.ts';
import { encodePosition, locate, type Position } from '../position/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import {
  beforeAllRows,
  ChangeReader,
  chunkOf,
  type ExistingRowsPosition,
  outcomeOfChunk,
  type RecordChange,
  type RowEvent,
  withdrawsData,
} from '../sqlite/interface.ts';
import { EventEncoder, type SentPart, type TextMessage } from './change-messages.ts';
import { decodeToken, encodeToken, expired, keepsCopy, missing, withCopyMark, withdrawn } from './change-token.ts';
import { type ChunkedTransaction, ChunkTracker } from './chunk-tracker.ts';
import type { ChangeLimits } from './limits.ts';
import type { ChangeRequest, DatabaseFiles } from './types.ts';

export interface CursorOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'files' | 'timers'>;
  readonly limits: ChangeLimits;
  /** Version of Quorate. */
  readonly version: string;
  readonly database: DatabaseFiles;
  readonly request: ChangeRequest;
}

/** Records that are read together; see `ChangeReader`. */
interface Range {
  readonly throughTxId: number;
  /** Term of the last record. */
  readonly term: number;
  /** Undefined if they did not fit into memory. */
  readonly kept: readonly DecodedRecord[] | undefined;
  /** The transactions in chunks, by their first record. */
  readonly chunked: ReadonlyMap<number, ChunkedTransaction>;
  /** The existing rows after these records that come next, and how far they go. */
  rows: { readonly events: readonly RowEvent[]; readonly position: ExistingRowsPosition | undefined } | undefined;
}

interface DecodedRecord extends Pick<LogRecord, 'txId' | 'term' | 'timeMs'> {
  readonly changes: Iterable<RecordChange>;
}

/** Time after which other streams have their turn, in milliseconds. */
const turnMs = 10;

/** The open files of one content of a database. */
interface OpenContent {
  readonly number: number;
  readonly reader: ChangeReader;
  readonly log: LogReader;
  readonly logDirectory: string;
}

/** Goes through the changes of a database. After an error, the next call starts again at the same position. */
export class ChangeCursor implements Disposable {
  readonly #options: CursorOptions;
  readonly #positions: SharedPositions;
  readonly #encoder: EventEncoder;
  readonly #keepsCopy: boolean;
  #content: OpenContent | undefined;
  /** After the last transaction that was read; undefined until the first start, if it starts at the current one. */
  #position: Position | undefined;
  /** How far the existing rows were read; undefined for all. */
  #rows: ExistingRowsPosition | undefined;
  #range: Range | undefined;
  /** The remaining messages of some records. */
  #messages: Generator<TextMessage> | undefined;
  /** The parts of the next transaction that were returned, if it is a large one. */
  #sent: (SentPart & { readonly txId: number }) | undefined;

  constructor(options: CursorOptions) {
    this.#options = options;
    this.#positions = new SharedPositions(options.database.positions);
    const { version, database, limits, runtime } = options;
    this.#encoder = new EventEncoder({
      version,
      database,
      messageBytes: limits.messageBytes,
      nowMs: () => runtime.clock.nowMs(),
    });
    this.#keepsCopy = keepsCopy(options.request);
    const { after, rows } = options.request;
    if (after !== undefined) {
      const position = decodeToken(after);
      this.#position = position.log;
      this.#rows = position.rows;
    } else if (rows === true) {
      this.#rows = beforeAllRows;
    }
  }

  /** Whether everything was read that existed when the last range was opened, which can be several calls ago. */
  get isAtEnd(): boolean {
    return this.#range === undefined && (this.#rows === undefined || this.#content === undefined);
  }

  /** Where another cursor continues. */
  get token(): string {
    return this.#tokenAt(this.#position ?? { txId: 0, term: 0 });
  }

  /** Whether some but not all parts of a transaction were returned. */
  get isInTransaction(): boolean {
    return this.#sent !== undefined;
  }

  /** Frees memory while the consumer does not read, unless it would take long to read the same again. */
  release(): void {
    const { throughTxId = 0, chunked } = this.#range ?? {};
    if (!chunked?.size && throughTxId - (this.#position?.txId ?? 0) <= this.#options.limits.pinnedRecords) {
      this.#close();
    }
  }

  #tokenAt(log: Position): string {
    const token = encodeToken({ log, rows: this.#rows });
    return this.#keepsCopy ? withCopyMark(token) : token;
  }

  heartbeat(): TextMessage {
    return this.#encoder.heartbeat(this.#position?.txId ?? 0, this.token);
  }

  /** The position, if streams that are at it or after it can continue with the messages of this cursor. */
  get sharedPosition(): Position | undefined {
    return this.#rows === undefined && !this.isInTransaction ? this.#position : undefined;
  }

  /** Checks the request. @throws QuorateError CHANGES_EXPIRED, DIVERGED, INVALID_ARGUMENT */
  async open(): Promise<void> {
    await this.#started();
  }

  /** The next messages; none if no selected change has been committed yet, or more has to be read. */
  async next(): Promise<readonly TextMessage[]> {
    try {
      return (await this.#advance()) ? this.#take() : [];
    } catch (error) {
      this.#close();
      throw error;
    }
  }

  /** Returns whether there are records to read. */
  async #advance(): Promise<boolean> {
    if (this.#messages !== undefined) {
      return true;
    }
    const content = await this.#started();
    if (content === undefined || (this.#range === undefined && !(await this.#openRange(content)))) {
      return false;
    }
    const range = this.#range as Range;
    const records = range.kept ?? (await this.#readAgain(content, range));
    this.#messages = this.#encoded(content.reader, records, range);
    return true;
  }

  /** Takes messages up to a size. */
  #take(): TextMessage[] {
    const messages: TextMessage[] = [];
    let length = 0;
    while (length < this.#options.limits.unreadBytes / 4) {
      const next = this.#messages?.next();
      if (next === undefined || next.done === true) {
        this.#messages = undefined;
        this.#endRange();
        break;
      }
      length += next.value.text.length;
      messages.push(next.value);
    }
    return messages;
  }

  *#encoded(reader: ChangeReader, records: readonly DecodedRecord[], range: Range): Generator<TextMessage> {
    let previousToken = this.token;
    for (const { txId, term, timeMs, changes } of records) {
      const log = { txId, term };
      const id = encodePosition(log);
      const token = this.#keepsCopy ? this.#tokenAt(log) : id;
      const record = { txId, timeMs, id, token, previousToken };
      const sent = this.#sent?.txId === txId ? this.#sent : undefined;
      for (const message of this.#encoder.transaction(record, reader.events(changes), sent)) {
        this.#sent = message.sent && { ...message.sent, txId };
        this.#position = message.sent === undefined ? log : this.#position;
        yield message;
      }
      this.#sent = undefined;
      this.#position = log;
      previousToken = token;
    }
    if (range.rows !== undefined && this.#position?.txId === range.throughTxId) {
      const { events, position } = range.rows;
      range.rows = undefined;
      this.#rows = position;
      reader.advanceExistingRows(position);
      if (events.length > 0) {
        yield this.#encoder.rows(range.throughTxId, this.token, events);
      }
    }
  }

  #endRange(): void {
    if (this.#range?.throughTxId === this.#position?.txId) {
      this.#range = undefined;
      this.#content?.reader.endRange();
    }
  }

  /** The open files at the position; undefined while this node has not reached it. */
  async #started(): Promise<OpenContent | undefined> {
    if (this.#content !== undefined && this.#content.number !== this.#positions.get('content')) {
      this.#close();
    }
    if (this.#content !== undefined) {
      return this.#content;
    }
    const content = this.#openContent();
    try {
      const isStarted = await this.#start(content);
      this.#content = isStarted ? content : undefined;
      return this.#content;
    } finally {
      if (this.#content !== content) {
        closeContent(content);
      }
    }
  }

  #openContent(): OpenContent {
    const { database, request, runtime } = this.#options;
    const number = this.#positions.get('content');
    const directory = contentPath(database.directory, number);
    const ignoreDrops = request.ignoreDrops ?? !this.#keepsCopy;
    const reportsDrops = ignoreDrops && request.ignoreDrops === undefined;
    const reader = ChangeReader.open(sqlitePath(directory), { ...request, ignoreDrops, reportsDrops });
    const logDirectory = logPath(directory);
    return { number, reader, log: LogReader.open(runtime.files, logDirectory), logDirectory };
  }

  /** Prepares reading after the position. Returns false if this node has not reached it. */
  async #start(content: OpenContent): Promise<boolean> {
    const { reader } = content;
    const { txId, term } = reader.pin();
    try {
      const position = this.#position ?? { txId, term };
      if (!this.#isShown(position, txId, reader)) {
        return false;
      }
      if (position.txId === txId) {
        reader.start(undefined, this.#rows);
      } else {
        await this.#startAfter(position.txId, txId, content);
      }
      this.#position = position;
      return true;
    } finally {
      reader.unpin();
    }
  }

  /** @throws QuorateError DIVERGED */
  #isShown(position: Position, appliedTxId: number, reader: ChangeReader): boolean {
    const presence = locate(position, { appliedTxId, termStarts: reader.termStarts() });
    if (presence === 'replaced') {
      throw missing(this.#options.database.name, position);
    }
    return presence === 'shown';
  }

  async #startAfter(txId: number, appliedTxId: number, content: OpenContent): Promise<void> {
    const { reader, log } = content;
    const first = log.firstTxId();
    const recordAt = async (number: number) => decodeRecord((await log.read(number, number, 1)).bytes);
    // The log can begin among the chunks of a transaction, of which a consumer must not get a part.
    const next = txId + 1 >= first || first <= appliedTxId ? await recordAt(Math.max(first, txId + 1)) : undefined;
    const { index = 0, count = 0 } = (next && chunkOf(next.operations)) ?? {};
    const isInside = next !== undefined && index > 0 && !this.#isAbandoned(next, appliedTxId, content);
    if (txId + 1 < first || isInside) {
      const oldestTxId = isInside ? next.txId - index + count - 1 : first - 1;
      const oldest = await log.positionOf(oldestTxId);
      throw expired(this.#options.database.name, txId, encodePosition(oldest ?? { txId: oldestTxId, term: 0 }));
    }
    const hash = txId < first ? reader.schemaHashBefore(next as LogRecord) : (await recordAt(txId)).schemaHash;
    reader.start(hash, this.#rows);
  }

  /** Whether a chunk belongs to a transaction that has never taken effect. @param appliedTxId a position of the database after it */
  #isAbandoned(chunk: LogRecord, appliedTxId: number, { logDirectory }: OpenContent): boolean {
    const recordAt = (txId: number) => {
      const [record] = readLogRecords(this.#options.runtime.files, logDirectory, txId, txId);
      return record as LogRecord;
    };
    return outcomeOfChunk(chunk, appliedTxId, recordAt) !== 'whole';
  }

  /** Looks ahead to the current end of the log. Returns false if there is nothing new. */
  async #openRange(content: OpenContent): Promise<boolean> {
    const { reader, log } = content;
    const { batchBytes, pinnedRecords, rangeBytes } = this.#options.limits;
    const position = this.#position as Position;
    let kept: DecodedRecord[] | undefined = [];
    let sizeBytes = 0;
    let last: RecordBatch | undefined;
    const chunks = new ChunkTracker();
    const lookAhead = async (throughTxId: number) => {
      last = await log.read((last?.lastTxId ?? position.txId) + 1, throughTxId, batchBytes);
      for (const record of decodeRecords(last.bytes)) {
        // Nothing of a range is sent before its end was seen, so this also hides the records before the withdrawal.
        if (withdrawsData(record.operations)) {
          throw withdrawn(this.#options.database.name, record);
        }
        sizeBytes += record.sizeBytes;
        const chunked = chunks.add(record, () => this.#isAbandoned(record, throughTxId, content));
        kept = sizeBytes > rangeBytes || chunked !== undefined ? undefined : kept;
        const changes = chunked?.isAbandoned ? [] : reader.lookAhead(record, { keeps: kept !== undefined });
        kept?.push(decoded(record, changes));
      }
    };
    // A snapshot of the file is only needed for the end of a long log.
    for (let applied = this.#positions.get('applied'); applied - (last?.lastTxId ?? position.txId) > pinnedRecords;) {
      await lookAhead(applied);
      applied = this.#positions.get('applied');
    }
    const pinned = reader.pin();
    try {
      if (pinned.txId < position.txId || pinned.term !== position.term) {
        this.#isShown(position, pinned.txId, reader);
      }
      while ((last?.lastTxId ?? position.txId) < pinned.txId) {
        await lookAhead(pinned.txId);
      }
      if (last === undefined && this.#rows === undefined) {
        return false;
      }
      if (last !== undefined && (last.lastTxId !== pinned.txId || Buffer.compare(last.end.hash, pinned.hash) !== 0)) {
        throw replacedMeanwhile(this.#options.database.name);
      }
      await this.#complete(reader);
      const rows = this.#rows && reader.readExistingRows(this.#options.limits.rowsBytes);
      this.#range = { throughTxId: pinned.txId, term: pinned.term, kept, chunked: chunks.transactions, rows };
      return true;
    } finally {
      reader.unpin();
    }
  }

  /** Other streams have their turn in between. */
  async #complete(reader: ChangeReader): Promise<void> {
    const { clock, timers } = this.#options.runtime;
    for (let startMs = clock.monotonicMs(); !reader.fillMissingValues();) {
      if (clock.monotonicMs() - startMs > turnMs) {
        await timers.sleep(0);
        startMs = clock.monotonicMs();
      }
    }
  }

  /** Reads the next records of a range that did not fit into memory. */
  async #readAgain(
    { reader, log, logDirectory }: OpenContent,
    { throughTxId, term, chunked }: Range,
  ): Promise<DecodedRecord[]> {
    const txId = (this.#position as Position).txId + 1;
    const batch = await log.read(txId, throughTxId, this.#options.limits.batchBytes);
    if (batch.end.term > term) {
      throw replacedMeanwhile(this.#options.database.name);
    }
    const records = [...decodeRecords(batch.bytes)];
    const transaction = chunked.get(txId);
    if (transaction === undefined) {
      const end = records.findIndex((record) => chunked.has(record.txId));
      return records.slice(0, end < 0 ? undefined : end).map((record) => decoded(record, reader.readAgain(record)));
    }
    const { last, isAbandoned } = transaction;
    const { files } = this.#options.runtime;
    const changes = function* () {
      for (const chunk of isAbandoned ? [] : readLogRange(files, logDirectory, txId, last)) {
        yield* reader.readAgain(chunk);
      }
    };
    return [{ ...decoded(records[0] as LogRecord, changes()), txId: last.txId }];
  }

  #close(): void {
    this.#messages = undefined;
    this.#range = undefined;
    if (this.#content !== undefined) {
      closeContent(this.#content);
      this.#content = undefined;
    }
  }

  [Symbol.dispose](): void {
    this.#close();
  }
}

function decoded({ txId, term, timeMs }: LogRecord, changes: Iterable<RecordChange>): DecodedRecord {
  return { txId, term, timeMs, changes };
}

function closeContent({ reader, log }: OpenContent): void {
  reader[Symbol.dispose]();
  log.close();
}

function replacedMeanwhile(name: string): QuorateError {
  return new QuorateError('UNAVAILABLE', `the log of ${name} was replaced while its changes were read`, {
    hint: 'Continue with the last token.',
  });
}
