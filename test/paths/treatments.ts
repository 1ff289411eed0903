/** What a path does instead of SQLite, for each allowed difference that random programs meet. */
import { isDeepStrictEqual } from 'node:util';
import { calls } from './functions.ts';
import { hranaPaths, isAmong, isImpatient } from './paths.ts';
import { type Context, type Expectation, OneOf, type Treatment } from './plan.ts';
import { type ConnectionStep, isSql, type Outcome, type SqlStep } from './program.ts';
import { quotedTable } from './random-quoted-names.ts';
import type { Taken } from './reference.ts';

const anything = /./;

/** A treatment of statements; it leaves other steps alone. */
function ofStatements(treat: (step: SqlStep, context: Context) => Expectation[]): Treatment {
  return (step, context) => (isSql(step) ? treat(step, context) : context.next(step));
}

function mapOutcomes(expectations: Expectation[], change: (outcome: Outcome) => Outcome): Expectation[] {
  return expectations.map((expectation) => ({ ...expectation, outcome: change(expectation.outcome) }));
}

function mapValues(outcome: Outcome, change: (value: unknown) => unknown): Outcome {
  const changeRow = (row: object) =>
    Object.fromEntries(Object.entries(row).map(([name, value]) => [name, change(value)]));
  return Array.isArray(outcome.rows) ? { ...outcome, rows: outcome.rows.map(changeRow) } : outcome;
}

/** Runs another statement on SQLite than on the path. */
function runAs(step: SqlStep, changes: Partial<SqlStep>, { next }: Context): Expectation[] {
  const changed = { ...step, ...changes };
  return next(changed).map((expectation) => (expectation.step === changed ? { ...expectation, step } : expectation));
}

/** The error remains that of `OR FAIL`, with which SQLite reports a foreign key of an earlier row instead of the conflict. */
export const failAsAbort = ofStatements((step, context) => {
  if (!step.sql.includes(' OR FAIL ')) {
    return context.next(step);
  }
  const expectations = runAs(step, { sql: step.sql.replace(' OR FAIL ', ' OR ABORT ') }, context);
  return mapOutcomes(expectations, (outcome) => {
    if (!/^SQLITE_CONSTRAINT_(PRIMARYKEY|ROWID|UNIQUE|NOTNULL|CHECK)$/.test(String(outcome.code))) {
      return outcome;
    }
    const { code, message } = context.reference.tryOut(step);
    return code === 'SQLITE_CONSTRAINT_FOREIGNKEY' ? { ...outcome, code, message } : outcome;
  });
});

/** Refuses a statement if the writer runs it. Whether it then waits for the lock, and takes it for its transaction, is not specified. */
function refuseOnWriter(step: SqlStep, { reference, next }: Context): Expectation[] {
  const { writer } = reference;
  const inTransaction = reference.inTransaction(step.on);
  if (step.kind !== 'write' && writer !== step.on) {
    return next(step);
  }
  const isLockSettled = writer === step.on || (writer === undefined && !inTransaction);
  if (!isLockSettled) {
    return [];
  }
  const refused = { step, outcome: { code: 'SQLITE_ERROR', message: /in writes, because/, inTransaction } };
  // SQLite tells nothing about `changes()` after a refusal, so another statement sets it.
  return [refused, ...next({ kind: 'write', on: step.on, sql: 'DELETE FROM log WHERE 0' })];
}

export const refuseProgramFunctions = ofStatements((step, context) =>
  calls(step.sql, context.reference.defined(step.on)) ? refuseOnWriter(step, context) : context.next(step),
);

/** Whether such a function can be called depends on where the writer was when the transaction began, which a program cannot know. */
export const omitLateFirstFunction: Treatment = (step, { reference, next }) =>
  step.kind === 'define' && reference.writer === step.on && reference.defined(step.on).size === 0 ? [] : next(step);

export const refuseBuiltInAggregate = ofStatements((step, context) =>
  context.reference.defined(step.on).has('max') && calls(step.sql, ['max'])
    ? refuseOnWriter(step, context)
    : context.next(step),
);

/** better-sqlite3 cannot show what a statement does if its unknown names are strings. */
export const omitUnknownQuotedNames = ofStatements((step, { reference, next }) =>
  step.sql.includes(quotedTable) && !reference.canPrepare(step) ? [] : next(step),
);

export const quorateErrorCodes: Treatment = (step, { next }) =>
  mapOutcomes(next(step), (outcome) => {
    const code = String(outcome.code);
    if (code.startsWith('SQLITE_CONSTRAINT')) {
      return { ...outcome, code: `CONSTRAINT_VIOLATION ${code}` };
    }
    if (code === 'SQLITE_FULL') {
      return { ...outcome, code: 'DATABASE_FULL' };
    }
    if (code.startsWith('SQLITE_BUSY')) {
      return { ...outcome, code: 'DATABASE_LOCKED', message: anything };
    }
    return code.startsWith('SQLITE_') ? { ...outcome, code: 'SQL_ERROR' } : outcome;
  });

export const wholeNumbersAsIntegers = ofStatements((step, context) => {
  const args = (step.args ?? []).map((value) =>
    Number.isSafeInteger(value) && !Object.is(value, -0) ? BigInt(value as number) : value,
  );
  return runAs(step, { args }, context);
});

export const blobsAsUint8Array: Treatment = (step, { next }) =>
  mapOutcomes(next(step), (outcome) =>
    mapValues(outcome, (value) => (Buffer.isBuffer(value) ? new Uint8Array(value) : value)),
  );

function exactNumber(value: unknown): unknown {
  if (value instanceof OneOf) {
    return new OneOf(...value.values.map(exactNumber));
  }
  return typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

export const refuseRounding = ofStatements((step, context) => {
  const { reference, next } = context;
  // Whether this error counts as a failed read for the first write of a transaction is not specified.
  const isBeforeFirstWrite = step.kind !== 'write' && reference.inTransaction(step.on) && reference.writer !== step.on;
  if (step.bigints || isBeforeFirstWrite) {
    return next({ ...step, bigints: true });
  }
  return mapOutcomes(runAs(step, { bigints: true }, context), (exact) => {
    const outcome = { ...mapValues(exact, exactNumber), lastInsertRowid: exactNumber(exact.lastInsertRowid) };
    const values = Array.isArray(outcome.rows) ? outcome.rows.flatMap(Object.values) : [];
    return values.some((value) => typeof value === 'bigint')
      ? { code: 'INTEGER_OUT_OF_RANGE', message: anything }
      : outcome;
  });
});

/** If the rowid of SQLite has stayed the same, an insert has either used it again or added no row with a rowid. */
export const rowidOfStatement = ofStatements((step, { reference, next }) => {
  const before = reference.counters(step.on).rowid;
  const expectations = next(step);
  const hasChanged = reference.counters(step.on).rowid !== before;
  const none = step.bigints ? 0n : 0;
  return mapOutcomes(expectations, (outcome) => {
    if (outcome.lastInsertRowid === undefined || hasChanged) {
      return outcome;
    }
    const mayHaveInserted = /^(INSERT|REPLACE)/.test(step.sql) && outcome.changes !== 0;
    return { ...outcome, lastInsertRowid: mayHaveInserted ? new OneOf(none, outcome.lastInsertRowid) : none };
  });
});

/** No program inserts this rowid. */
const unknownRowid = -424_242n;

/** Leaves out what may read the counters before its transaction has inserted a row. `random-calls.ts` checks those refusals. */
export const skipUnknownCounters: Treatment = (step, { reference, next }) => {
  if (step.kind !== 'reopen' && !reference.inTransaction(step.on)) {
    reference.setCounters(step.on, { changes: 0n, rowid: unknownRowid });
  }
  const mayRead = isSql(step) && /^(?!CREATE).*(changes\(\)|last_insert_rowid|last_change|last_seen)/s.test(step.sql);
  return mayRead && reference.counters(step.on).rowid === unknownRowid ? [] : next(step);
};

export const keepRowidAfterFailure = ofStatements((step, { reference, next }) => {
  const { rowid } = reference.counters(step.on);
  const expectations = next(step);
  if (expectations[0]?.outcome.code !== undefined) {
    reference.setCounters(step.on, { ...reference.counters(step.on), rowid });
  }
  return expectations;
});

export const refuseSavepointOutsideTransaction = ofStatements((step, { reference, next }) =>
  /^(SAVEPOINT|RELEASE|ROLLBACK TO) /.test(step.sql) && !reference.inTransaction(step.on) ? [] : next(step),
);

export const refuseConnectionPragmas = ofStatements((step, { next }) =>
  step.sql.startsWith('PRAGMA foreign_keys =') ? [] : next(step),
);

/** Leaves out what SQLite does without the write lock, unless the connection has the lock or would release it at once. */
export const skipWritesWithoutLock = ofStatements((step, { reference, next }) => {
  const { writer } = reference;
  const isSettled = writer === step.on || (writer === undefined && !reference.inTransaction(step.on));
  if (isSettled || !/^(INSERT|REPLACE|UPDATE|DELETE|CREATE|ALTER|DROP) /.test(step.sql)) {
    return next(step);
  }
  return / IF (NOT )?EXISTS /.test(step.sql) || !reference.canPrepare(step) ? [] : next(step);
});

/** A single statement that finds the lock taken is started, and ends when the other connection has rolled back. */
export const waitForLock: Treatment = (step, { path, reference, next }) => {
  const holder = reference.writer;
  const needsLock =
    step.kind === 'begin'
      ? step.mode === 'IMMEDIATE'
      : step.kind === 'write' && !/^(SAVEPOINT|RELEASE|ROLLBACK TO) /.test(step.sql);
  if (holder === undefined || holder === step.on || !needsLock) {
    return next(step);
  }
  const inTransaction = reference.inTransaction(step.on);
  if (inTransaction ? isImpatient(path, step.on) : step.kind === 'begin' && isAmong(path, hranaPaths)) {
    return next(step);
  }
  if (inTransaction) {
    return [];
  }
  const rollback = next({ kind: 'rollback', on: holder });
  const [first, ...others] = next(step);
  return first === undefined ? rollback : [{ ...first, waits: true }, ...rollback, ...others];
};

/** A query that cannot be prepared is left out: whether it takes the snapshot depends on where it fails. */
export const takeSnapshotAtFirstQuery = ofStatements((step, { reference, next }) => {
  if (step.kind === 'write' || !reference.inTransaction(step.on) || reference.writer === step.on) {
    return next(step);
  }
  if (!reference.canPrepare(step)) {
    return [];
  }
  reference.take({ kind: 'get', on: step.on, sql: 'SELECT 1 FROM sqlite_schema' });
  return next(step);
});

/** Adds a change to each commit beside a deferred transaction, so that it outdates the snapshot of that one on both sides. */
export const outdateSnapshot: Treatment = (step, { reference, next }) => {
  const expectations = next(step);
  const mayHaveCommitted = ['write', 'commit'].includes(step.kind) && !reference.inTransaction(step.on);
  return mayHaveCommitted && reference.writer === undefined && reference.inTransaction(step.on === 0 ? 1 : 0)
    ? [...expectations, ...next({ kind: 'write', on: step.on, sql: 'PRAGMA application_id = 1' })]
    : expectations;
};

const isFailedRead = ({ step, outcome }: Taken) => ['all', 'get'].includes(step.kind) && outcome.code !== undefined;

/**
 * After a failed read, any new record makes the first write fail. A switchover, or a write that changes no page of SQLite, may add one,
 * so the outcome is certain only if the other connection has changed the schema or a row.
 */
function isUnspecifiedWrite(step: ConnectionStep, { reference }: Context): boolean {
  const isFirstWrite = step.kind === 'write' && reference.writer !== step.on;
  return isFirstWrite && reference.transaction(step.on).some(isFailedRead) && !reference.hasMissedChanges(step.on);
}

/** Begins the transaction again on the latest state. The write fails only if a read has failed, or now gives another result. */
export const repeatReads: Treatment = (step, context) => {
  if (isUnspecifiedWrite(step, context)) {
    return [];
  }
  const { reference, next } = context;
  const earlier = reference.transaction(step.on);
  const counters = reference.counters(step.on);
  const expectations = next(step);
  if (expectations[0]?.outcome.code !== 'SQLITE_BUSY_SNAPSHOT') {
    return expectations;
  }
  reference.take({ kind: 'rollback', on: step.on });
  const countersAfterRefusal = reference.counters(step.on);
  // The refused write has set `changes()` to 0, which a repeated read must not see.
  reference.setCounters(step.on, counters);
  const changed = earlier.filter(
    ({ step: taken, outcome }) =>
      outcome.code === undefined && !isDeepStrictEqual(reference.take(taken).rows, outcome.rows),
  );
  if (changed.length === 0 && !earlier.some(isFailedRead)) {
    return next(step);
  }
  reference.setCounters(step.on, countersAfterRefusal);
  return [...expectations, ...next({ kind: 'rollback', on: step.on })];
};

/** The statement after the end of a transaction is refused, and the program continues on a new connection. */
export const refuseAfterLostTransaction = ofStatements((step, { reference, next }) => {
  const { on } = step;
  const wasOpen = reference.inTransaction(on);
  const expectations = next(step);
  const hasFailed = expectations.length === 1 && expectations[0]?.outcome.code !== undefined;
  if (!wasOpen || !hasFailed || reference.inTransaction(on)) {
    return expectations;
  }
  const refused: SqlStep = { kind: 'write', on, sql: 'CREATE TABLE refused (a)' };
  return [
    ...mapOutcomes(expectations, (outcome) => ({ ...outcome, inTransaction: true })),
    { step: refused, outcome: { code: anything, message: anything, inTransaction: true } },
    ...next({ kind: 'reopen', on }),
  ];
});

export const endTransactionWithCommit: Treatment = (step, { reference, next }) => {
  const expectations = next(step);
  if (step.kind === 'commit' && reference.inTransaction(step.on)) {
    reference.take({ kind: 'rollback', on: step.on });
  }
  return expectations;
};
