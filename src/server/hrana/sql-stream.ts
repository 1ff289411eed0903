import { binarySize, encodeRows } from '../../api/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { DatabaseAccess, ExecutionReceipt, SqlResults } from '../../node/interface.ts';
import { requireReleasedSavepoints } from '../../sql-script/interface.ts';
import { maySetCounters, rowBytes, type StatementResult, type StatementText } from '../../sqlite/interface.ts';
import { GrowingHold } from '../decoding/decoded-requests.ts';
import { heapCosts } from '../decoding/request-limits.ts';
import { noteFailure } from '../grpc/rpc.ts';
import { BatchSize } from './batch-size.ts';
import { mayLeaveState } from './dropped-state.ts';
import type { HranaContext } from './hrana-context.ts';
import type {
  SqlReference,
  StreamRequest,
  WireBatch,
  WireCondition,
  WireExtension,
  WireRead,
  WireStatement,
} from './request-decoder.ts';
import { type IsLastRequest, type ReadyStatement, SqlSession } from './sql-session.ts';
import { bound } from './sql-texts.ts';
import type { Execution } from './values.ts';
import {
  encodeChanges,
  encodeColumns,
  encodeDescription,
  encodeReceipt,
  encodeResult,
  encodeRow,
  ResponseBudget,
} from './values.ts';
import { wireError } from './wire-error.ts';

/** A Hrana stream: a session with the stored SQL that its requests may refer to. Requests must not overlap. */
export class SqlStream {
  readonly session: SqlSession;
  readonly store: SqlStore;
  readonly #context: HranaContext;
  readonly #ownsStore: boolean;

  /** @param sharedStore that of a WebSocket connection; an HTTP stream has its own */
  constructor(context: HranaContext, access: DatabaseAccess, sharedStore?: SqlStore) {
    this.#context = context;
    this.session = new SqlSession(access);
    this.store = sharedStore ?? new SqlStore(context);
    this.#ownsStore = sharedStore === undefined;
  }

  newBudget(): ResponseBudget {
    return new ResponseBudget(this.#context.limits.hranaMaxResponseBytes);
  }

  /** Runs a request and returns the `response` as JSON. @throws QuorateError */
  async run(request: StreamRequest, budget: ResponseBudget, isLast: IsLastRequest): Promise<string> {
    if (runsSql(request)) {
      this.session.beginRequest(isLast);
    }
    switch (request.type) {
      case 'execute':
        return `{"type":"execute","result":${await this.execute(request.statement, budget)}}`;
      case 'batch':
        return `{"type":"batch","result":${await this.batch(request.batch, budget)}}`;
      case 'sequence':
        return `{"type":"sequence"${encodeReceipt(await this.#sequence(request))}}`;
      case 'describe':
        return `{"type":"describe","result":${await this.#describe(request, budget)}}`;
      case 'get_autocommit':
        return `{"type":"get_autocommit","is_autocommit":${this.session.isAutocommit}}`;
    }
  }

  /** Runs one statement and returns its result as JSON. */
  async execute(statement: WireStatement, budget: ResponseBudget): Promise<string> {
    const { execution, text } = await this.#execute(statement);
    return encodeResult(execution, text, { wantRows: statement.wantRows, budget });
  }

  async #execute(statement: WireStatement): Promise<{ readonly execution: Execution; readonly text: StatementText }> {
    await this.#waitFor(statement.waitForTxId, statement.extension);
    await this.#context.texts.read(this.store.textOf(statement.sql));
    const ready = this.#ready(statement);
    if (mayLeaveState(ready.text) || this.session.holdsState) {
      await this.session.refuseDroppedState([ready.text], statement.extension);
    }
    return { execution: await this.session.execute(ready, statement.extension), text: ready.text };
  }

  /** Runs a read and returns its answer as a binary message. @param sql the stored text */
  async read({ requestId, sqlId, values, extension }: WireRead, sql: string): Promise<Buffer> {
    const statement = { sql: { sql }, values, namedValues: [], wantRows: true, waitForTxId: 0, extension };
    const { result, receipt } = (await this.#execute(statement)).execution;
    const rowBytes = result.rows.reduce((sum, row) => sum + binarySize(row), 0);
    this.newBudget().take(rowBytes);
    const columns = this.store.newColumns(sqlId, result.columns);
    const { position = noPosition } = receipt ?? {};
    const width = result.columns.length;
    return encodeRows({ requestId, position, width, columns, rows: result.rows }, rowBytes);
  }

  /** Runs a batch and returns its result as JSON. */
  async batch(batch: WireBatch, budget: ResponseBudget): Promise<string> {
    const results: string[] = [];
    const errors: string[] = [];
    for await (const { outcome, step } of this.steps(batch)) {
      const [result, error] = this.#encodeOutcome(outcome, step, budget);
      results.push(result);
      errors.push(error);
    }
    return `{"step_results":[${results.join(',')}],"step_errors":[${errors.join(',')}]}`;
  }

  /** Whether a batch may leave state behind, such as an open transaction, and whether it may change the counters. */
  async possibleEffectsOf(batch: WireBatch): Promise<{ readonly holdsState: boolean; readonly setsCounters: boolean }> {
    const size = this.#newSize();
    const steps = await this.#read(batch, size).finally(() => size.release());
    const texts = textsOf(steps);
    return { holdsState: texts.some(mayLeaveState), setsCounters: texts.some(({ sql }) => maySetCounters(sql)) };
  }

  /** Runs the steps of a batch and yields their outcomes. */
  async *steps(batch: WireBatch): AsyncGenerator<{ readonly outcome: StepOutcome; readonly step: BatchStep }> {
    const awaited = Math.max(batch.waitForTxId, ...batch.steps.map(({ statement }) => statement.waitForTxId));
    await this.#waitFor(awaited, batch.extension);
    const size = this.#newSize();
    try {
      const steps = await this.#read(batch, size);
      await this.session.refuseDroppedState(textsOf(steps), batch.extension);
      let index = 0;
      for await (const outcome of runBatch(this.session, steps, batch.extension)) {
        yield { outcome, step: steps[index] as BatchStep };
        index += 1;
      }
    } finally {
      size.release();
    }
  }

  #newSize(): BatchSize {
    return new BatchSize(this.#context, this.session.access.identity.user);
  }

  #encodeOutcome(outcome: StepOutcome, step: BatchStep, budget: ResponseBudget): [result: string, error: string] {
    if (outcome === undefined) {
      return ['null', 'null'];
    }
    if ('error' in outcome) {
      return ['null', this.encodeError(outcome.error)];
    }
    try {
      return [encodeResult(outcome.execution, step.ready().text, { wantRows: step.wantRows, budget }), 'null'];
    } catch (error) {
      return ['null', this.encodeError(error)];
    }
  }

  /** Counts an error and encodes it as JSON. */
  encodeError(thrown: unknown): string {
    return JSON.stringify(wireError(noteFailure(this.#context, thrown)));
  }

  /** Reads the statements of a batch before it runs, because long ones take several turns of the event loop. */
  async #read(batch: WireBatch, size: BatchSize): Promise<BatchStep[]> {
    const steps: BatchStep[] = [];
    const reading = this.#context.texts.reading();
    for (const { condition, statement } of batch.steps) {
      const { wantRows } = statement;
      let text: StatementText | undefined;
      try {
        const sql = this.store.textOf(statement.sql);
        await reading(sql);
        text = this.#context.texts.one(sql);
        const ready = { text, statement: bound(text, statement) };
        steps.push({ condition, wantRows, text, ready: () => ready });
      } catch (error) {
        const ready = () => {
          throw error;
        };
        steps.push({ condition, wantRows, ready });
      }
      if (text !== undefined) {
        size.add(text, statement);
      }
    }
    return steps;
  }

  #ready(statement: WireStatement): ReadyStatement {
    const text = this.#context.texts.one(this.store.textOf(statement.sql));
    return { text, statement: bound(text, statement) };
  }

  /** Stops at the first error. */
  async #sequence(request: Extract<StreamRequest, { type: 'sequence' }>): Promise<ExecutionReceipt | undefined> {
    const { sql, waitForTxId, extension } = request;
    await this.#waitFor(waitForTxId, extension);
    const size = this.#newSize();
    try {
      const { hranaMaxBatchSteps } = this.#context.limits;
      const texts = await this.#context.texts.all(this.store.textOf(sql), hranaMaxBatchSteps, (text) => size.add(text));
      await this.session.refuseDroppedState(texts, extension);
      if (extension !== undefined) {
        const statements = texts.map((text) => ({ sql: text.sql }));
        requireReleasedSavepoints(texts.map((text) => text.sql));
        return await this.session.transact(statements, extension);
      }
      for (const text of texts) {
        await this.session.execute(withoutValues(text));
      }
      return undefined;
    } finally {
      size.release();
    }
  }

  async #describe(
    { sql, waitForTxId }: Extract<StreamRequest, { type: 'describe' }>,
    budget: ResponseBudget,
  ): Promise<string> {
    await this.#waitFor(waitForTxId);
    const reference = this.store.textOf(sql);
    await this.#context.texts.read(reference);
    const text = this.#context.texts.one(reference);
    const description = encodeDescription(await this.session.describe(text), text);
    budget.take(description.length);
    return description;
  }

  async #waitFor(txId: number, extension?: WireExtension): Promise<void> {
    const position = extension?.position ?? { txId, term: 0 };
    if (position.txId > 0 && this.session.signal.aborted) {
      // Otherwise each queued request of a closed stream would wait for its whole time limit, and keep its memory.
      throw new QuorateError('CANCELLED', 'the stream was closed');
    }
    await this.session.access.waitForPosition(position, this.session.signal, extension?.waitMs);
  }

  /** Closes the stream and rolls back an open transaction. */
  async close(): Promise<void> {
    if (this.#ownsStore) {
      this.store.release();
    }
    await this.session.close();
  }
}

/** Inside a transaction, a read has none. */
const noPosition = { txId: 0, term: 0 };

/** In a sequence, parameters have no values and are NULL. */
function withoutValues(text: StatementText): ReadyStatement {
  const values = text.parameters.names.map(() => null);
  return { text, statement: { sql: text.sql, parameters: values } };
}

/** A step of a batch. `ready` throws if its statement is invalid. */
interface BatchStep {
  readonly condition: WireCondition | undefined;
  readonly wantRows: boolean;
  /** Absent if it is invalid. */
  readonly text?: StatementText;
  ready(): ReadyStatement;
}

/** The statements that can run. */
function textsOf(steps: readonly BatchStep[]): StatementText[] {
  return steps.map(({ text }) => text).filter((text) => text !== undefined);
}

export function runsSql({ type }: { readonly type: string }): boolean {
  return type === 'execute' || type === 'batch' || type === 'sequence';
}

/** Outcome of a step; undefined if its condition was not met. */
type StepOutcome = { readonly execution: Execution } | { readonly error: QuorateError } | undefined;

const emptyResult: StatementResult = { columns: [], columnTypes: [], rows: [], changes: 0, lastInsertRowid: 0n };

/**
 * Runs the steps of a batch one by one, as their outcomes are requested.
 * @throws QuorateError INVALID_ARGUMENT for Quorate options on a batch that is not one transaction
 */
async function* runBatch(
  session: SqlSession,
  steps: readonly BatchStep[],
  extension?: WireExtension,
): AsyncGenerator<StepOutcome> {
  const outcomes: StepOutcome[] = (await runAtOnce(session, steps, extension)) ?? [];
  if (extension !== undefined && outcomes.length === 0) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'the "quorate" options of a batch need a batch that is one transaction',
      {
        hint: 'Send BEGIN, the statements, each with the condition that the previous one succeeded, and COMMIT.',
      },
    );
  }
  yield* outcomes;
  while (outcomes.length < steps.length) {
    const outcome = await runStep(session, steps[outcomes.length] as BatchStep, outcomes);
    outcomes.push(outcome);
    yield outcome;
  }
}

async function runStep(session: SqlSession, step: BatchStep, earlier: readonly StepOutcome[]): Promise<StepOutcome> {
  if (step.condition !== undefined && !isMet(step.condition, session, earlier)) {
    return undefined;
  }
  try {
    return { execution: await session.execute(step.ready()) };
  } catch (error) {
    return { error: asQuorateError(error) };
  }
}

function isMet(condition: WireCondition, session: SqlSession, earlier: readonly StepOutcome[]): boolean {
  const inner = (part: WireCondition) => isMet(part, session, earlier);
  switch (condition.type) {
    case 'ok':
      return succeeded(earlier[condition.step]);
    case 'error':
      return !succeeded(earlier[condition.step]);
    case 'not':
      return !inner(condition.condition);
    case 'and':
      return condition.conditions.every(inner);
    case 'or':
      return condition.conditions.some(inner);
    case 'is_autocommit':
      return session.isAutocommit;
  }
}

function succeeded(outcome: StepOutcome): boolean {
  return outcome !== undefined && 'execution' in outcome;
}

/**
 * Sends a batch that is one transaction (BEGIN, statements that each depend on the previous one, COMMIT, and optionally
 * ROLLBACK if that failed) to the writer in one message: one group commit instead of holding the writer for every statement.
 * Returns undefined for other batches, and if a statement failed: nothing has happened then, and running the steps one by one
 * yields the error of each.
 */
async function runAtOnce(
  session: SqlSession,
  steps: readonly BatchStep[],
  extension: WireExtension | undefined,
): Promise<StepOutcome[] | undefined> {
  const whole = session.isFresh ? wholeTransaction(steps, extension !== undefined) : undefined;
  if (whole === undefined) {
    return undefined;
  }
  const { statements, isReadOnly } = whole;
  const list = statements.map(({ statement }) => statement);
  try {
    const answer = await session.runAtOnce(list, isReadOnly, extension);
    return outcomesOf(answer, steps.length, statements.length, extension !== undefined);
  } catch (thrown) {
    const error = asQuorateError(thrown);
    const statement = error.details?.statement;
    if (extension !== undefined) {
      // A write with a key must not be repeated without it.
      const failed = typeof statement === 'number' ? statement + 1 : 0;
      return steps.map((_step, index) => (index === failed ? { error } : undefined));
    }
    if (statement !== undefined || error.code === 'CONSTRAINT_VIOLATION' || isReadOnly) {
      return undefined;
    }
    return steps.map((_step, index) => (index === 0 ? { error } : undefined));
  }
}

/** Outcomes of BEGIN, the statements and COMMIT; the remaining steps are skipped. A repeated write has no results. */
function outcomesOf(
  answer: SqlResults,
  stepCount: number,
  statementCount: number,
  withReceipt: boolean,
): StepOutcome[] {
  const { results, position } = answer;
  const { txId } = position;
  const extra = withReceipt ? { receipt: answer } : {};
  const outcome = (result: StatementResult) => ({ execution: { result, txId, ...extra } });
  const inner = Array.from({ length: statementCount }, (_, index) => outcome(results[index] ?? emptyResult));
  const outcomes = [outcome(emptyResult), ...inner, outcome(emptyResult)];
  return Array.from({ length: stepCount }, (_, index) => outcomes[index]);
}

interface WholeTransaction {
  readonly statements: readonly ReadyStatement[];
  readonly isReadOnly: boolean;
}

/** @param withPragmas whether pragmas at the start apply to the transaction, as in a script. SQLite ignores them after BEGIN. */
function wholeTransaction(steps: readonly BatchStep[], withPragmas: boolean): WholeTransaction | undefined {
  const commitAt = steps.findIndex(({ condition }, index) => index > 0 && !isOk(condition, index - 1)) - 1;
  const length = commitAt < 0 ? steps.length : commitAt + 1;
  const [begin, ...rest] = readyAll(steps.slice(0, length)) ?? [];
  const commit = rest.pop();
  const mode = begin?.text.command?.action === 'begin' ? begin.text.command.mode : undefined;
  if (mode === undefined || commit?.text.command?.action !== 'commit' || rest.length === 0) {
    return undefined;
  }
  if (steps[0]?.condition !== undefined || !isRollbackOf(steps.slice(length), length - 1)) {
    return undefined;
  }
  const isReadOnly = mode !== 'immediate' && rest.every(({ text }) => text.kind === 'read');
  const isPlain = rest.every(
    ({ text }) => text.command === undefined && (withPragmas || text.clientScopedPragma === undefined),
  );
  return isPlain && (isReadOnly || mode !== 'readonly') ? { statements: rest, isReadOnly } : undefined;
}

function readyAll(steps: readonly BatchStep[]): ReadyStatement[] | undefined {
  try {
    return steps.map((step) => step.ready());
  } catch {
    // Running the steps one by one reports the error of the right step.
    return undefined;
  }
}

function isOk(condition: WireCondition | undefined, step: number): boolean {
  return condition?.type === 'ok' && condition.step === step;
}

/** Whether the steps are empty, or one ROLLBACK in case the COMMIT failed. */
function isRollbackOf([step, ...others]: readonly BatchStep[], commitAt: number): boolean {
  if (step === undefined) {
    return true;
  }
  const { condition } = step;
  const onFailure = condition?.type === 'not' && isOk(condition.condition, commitAt);
  const [ready] = readyAll([step]) ?? [];
  return others.length === 0 && onFailure && ready?.text.command?.action === 'rollback';
}

/** The entries of a cursor as JSON. A step runs when its first entry is requested. */
export class CursorEntries {
  readonly #entries: AsyncGenerator<string>;
  #done = false;
  #heldBytes = 0;

  constructor(stream: SqlStream, batch: WireBatch) {
    this.#entries = this.#entriesOf(stream, batch);
  }

  /** Size of the current result in bytes, which is in memory as a whole. */
  get heldBytes(): number {
    return this.#heldBytes;
  }

  /** Whether the last entry has been returned. */
  get isDone(): boolean {
    return this.#done;
  }

  /** Returns the next entries, at most `count`; none after the last. */
  async next(count: number): Promise<string[]> {
    const entries: string[] = [];
    while (entries.length < count && !this.#done) {
      const { value, done } = await this.#entries.next();
      this.#done = done === true;
      if (value !== undefined) {
        entries.push(value);
      }
    }
    return entries;
  }

  /** Ends the batch after the entries that were asked for, which gives its memory back. */
  async close(): Promise<void> {
    await this.#entries.return(undefined);
  }

  /** An error of the whole batch is its last entry. */
  async *#entriesOf(stream: SqlStream, batch: WireBatch): AsyncGenerator<string> {
    let index = 0;
    // A client closes its stream only when it has read the entries.
    stream.session.beginRequest(() => false);
    try {
      for await (const { outcome, step } of stream.steps(batch)) {
        this.#heldBytes = heldBytesOf(outcome);
        yield* entriesOfStep(stream, { outcome, step, index });
        this.#heldBytes = 0;
        index += 1;
      }
    } catch (error) {
      yield `{"type":"error","error":${stream.encodeError(error)}}`;
    }
  }
}

function heldBytesOf(outcome: StepOutcome): number {
  const rows = outcome === undefined || 'error' in outcome ? [] : outcome.execution.result.rows;
  return rows.reduce((sum, row) => sum + rowBytes(row), 0);
}

interface FinishedStep {
  readonly outcome: StepOutcome;
  readonly step: BatchStep;
  readonly index: number;
}

function* entriesOfStep(stream: SqlStream, { outcome, step, index }: FinishedStep): Generator<string> {
  if (outcome === undefined) {
    return;
  }
  if ('error' in outcome) {
    yield `{"type":"step_error","step":${index},"error":${stream.encodeError(outcome.error)}}`;
    return;
  }
  const { execution } = outcome;
  yield `{"type":"step_begin","step":${index},"cols":${encodeColumns(execution.result)}}`;
  for (const row of step.wantRows ? execution.result.rows : []) {
    yield `{"type":"row","row":${encodeRow(row)}}`;
  }
  yield `{"type":"step_end",${encodeChanges(execution, step.ready().text)}}`;
}

/** For how many stored texts a connection remembers the columns of the last result, and their total length for each. */
const maxKnownColumns = 100;
const maxKnownColumnsLength = 4 * 1024;

/** SQL texts that a client has stored under its own ids, per connection or HTTP stream. */
export class SqlStore {
  readonly #context: HranaContext;
  readonly #texts = new Map<number, string>();
  readonly #columns = new Map<number, readonly string[]>();
  #length = 0;
  /** Counts for the user who stored the first text. */
  #hold: GrowingHold | undefined;

  constructor(context: HranaContext) {
    this.#context = context;
  }

  get isEmpty(): boolean {
    return this.#texts.size === 0;
  }

  /** Number and total length of the texts. */
  get usage(): { readonly texts: number; readonly bytes: number } {
    return { texts: this.#texts.size, bytes: this.#length };
  }

  /** Stores a text, replacing one with the same id. @throws QuorateError SQL_STORE_TOO_MANY, SQL_STORE_TOO_LARGE, OVERLOADED */
  store(sqlId: number, sql: string, user: string): void {
    const { hranaMaxStoredSql, hranaMaxStoredSqlBytes } = this.#context.limits;
    this.close(sqlId);
    if (this.#texts.size >= hranaMaxStoredSql) {
      throw new QuorateError('SQL_STORE_TOO_MANY', `limit of ${hranaMaxStoredSql} stored SQL texts reached`, {
        hint: 'Close unused texts, or raise hrana-max-stored-sql.',
      });
    }
    if (this.#length + sql.length > hranaMaxStoredSqlBytes) {
      throw new QuorateError('SQL_STORE_TOO_LARGE', `the stored SQL texts exceed ${hranaMaxStoredSqlBytes} bytes`, {
        hint: 'Close unused texts, or raise hrana-max-stored-sql-bytes.',
      });
    }
    this.#hold ??= new GrowingHold(this.#context.decoded, user);
    this.#hold.growTo((this.#length + sql.length) * heapCosts.character);
    this.#texts.set(sqlId, sql);
    this.#length += sql.length;
  }

  /** Deletes a text; does nothing if the id is unknown. */
  close(sqlId: number): void {
    this.#length -= this.#texts.get(sqlId)?.length ?? 0;
    this.#texts.delete(sqlId);
    this.#columns.delete(sqlId);
    this.#hold?.shrinkTo(this.#length * heapCosts.character);
  }

  /** Call this when the connection or HTTP stream has ended; may be repeated. */
  release(): void {
    this.#hold?.shrinkTo(0);
  }

  /** Returns the columns of a binary answer unless the client knows them from the last one for this text. */
  newColumns(sqlId: number, columns: readonly string[]): readonly string[] | undefined {
    const known = this.#columns.get(sqlId);
    if (known === columns || (known?.length === columns.length && known.every((name, i) => name === columns[i]))) {
      return undefined;
    }
    this.#columns.delete(sqlId);
    const length = columns.reduce((sum, name) => sum + name.length, 0);
    if (this.#texts.has(sqlId) && this.#columns.size < maxKnownColumns && length <= maxKnownColumnsLength) {
      this.#columns.set(sqlId, columns);
    }
    return columns;
  }

  /** Returns the SQL text of a request. @throws QuorateError SQL_NOT_STORED */
  textOf(reference: SqlReference): string {
    if ('sql' in reference) {
      return reference.sql;
    }
    const text = this.#texts.get(reference.sqlId);
    if (text === undefined) {
      throw new QuorateError('SQL_NOT_STORED', `no SQL is stored under the id ${reference.sqlId}`);
    }
    return text;
  }
}
