/** The programs of the default seeds must find faults that paths have had. Each is planted in a path that is otherwise plain SQLite. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { AdapterConnection } from './adapter-connection.ts';
import { compare, describeMismatch, shrink } from './comparison.ts';
import { createMemoryFolder } from './memory-folder.ts';
import { Original } from './packages.ts';
import type { Site } from './paths.ts';
import { type Connection, describeStep, isSql, type Outcome, type SqlStep } from './program.ts';
import { randomProgram } from './random-program.ts';

/** As many as `one-node.test.ts` runs. */
const seeds = 8;

type Step = Parameters<Connection['take']>[0];

/** What a fault can use: the connection of the step, the other one, and whether the second node is the primary. */
interface Parts {
  readonly own: AdapterConnection;
  readonly other: AdapterConnection;
  readonly isReplica: boolean;
}

type Fault = (step: Step, parts: Parts) => Outcome;

/** Each call makes a fault for one program. */
const faults: Readonly<Record<string, () => Fault>> = {
  'integers are bigint in transactions on a replica':
    () =>
    (step, { own, isReplica }) =>
      own.take(isReplica && own.inTransaction && step.kind === 'all' ? { ...step, bigints: true } : step),
  'a function leaks to the other connection':
    () =>
    (step, { own, other }) => {
      if (step.kind === 'define') {
        other.take(step);
      }
      return own.take(step);
    },
  'the error of an aggregate is lost':
    () =>
    (step, { own }) => {
      const outcome = own.take(step);
      const isLost = outcome.code === 'RangeError' && isSql(step) && step.sql.includes('checked_sum');
      return isLost ? { rows: [], inTransaction: own.inTransaction } : outcome;
    },
  'a name in double quotes that matches no column is a string':
    () =>
    (step, { own }) => {
      const outcome = own.take(step);
      const [, name] = /^no such column: "(.*)" - /.exec(String(outcome.message)) ?? [];
      return name !== undefined && isSql(step)
        ? own.take({ ...step, sql: step.sql.replaceAll(`"${name}"`, `'${name}'`) })
        : outcome;
    },
  'a failed COMMIT ends the transaction':
    () =>
    (step, { own }) => {
      const outcome = own.take(step);
      if (step.kind === 'commit' && own.inTransaction) {
        own.take({ kind: 'rollback', on: step.on });
      }
      return outcome;
    },
  'a refused write commits later': () => {
    const queued: SqlStep[] = [];
    return (step, { own, other }) => {
      const outcome = own.take(step);
      if (outcome.code === 'SQLITE_BUSY' && isSql(step) && !own.inTransaction) {
        queued.push(step);
      }
      for (const refused of own.inTransaction || other.inTransaction ? [] : queued.splice(0)) {
        other.take(refused);
      }
      return outcome;
    };
  },
  'a shared snapshot outlives a write of the other connection': () => {
    let shared = { on: 0, query: '', reads: 0, outcome: {} };
    return (step, { own }) => {
      if (step.on !== shared.on && shared.reads > 8 && step.kind === 'write') {
        return own.take(step);
      }
      const query = step.kind === 'get' || step.kind === 'all' ? describeStep(step) : '';
      const reads = query !== '' && query === shared.query ? shared.reads + 1 : 0;
      shared = { on: step.on, query, reads, outcome: reads > 8 ? shared.outcome : own.take(step) };
      return shared.outcome;
    };
  },
};

function faultySite(folder: string, plant: () => Fault): Site {
  const connections: AdapterConnection[] = [];
  let programs = 0;
  let fault = plant();
  let isReplica = false;
  return {
    path: 'adapter',
    clear: async () => {
      [programs, fault] = [programs + 1, plant()];
    },
    switchOver: async (to) => {
      isReplica = to === 1;
    },
    connect: (side) => {
      const db = new Original(path.join(folder, `${programs}.db`), { timeout: 0 });
      db.pragma('journal_mode = WAL');
      const own = new AdapterConnection(db);
      connections[side] = own;
      return {
        take: (step) => fault(step, { own, other: connections[1 - side] ?? own, isReplica }),
        close: () => own.close(),
      };
    },
  };
}

async function firstMismatch(site: Site) {
  for (let seed = 1; seed <= seeds; seed++) {
    const program = randomProgram(seed);
    const mismatch = await compare(site, program, []);
    if (mismatch !== undefined) {
      return { program, mismatch };
    }
  }
  return undefined;
}

test('without a fault, nothing differs', async () => {
  using folder = createMemoryFolder();
  const none: Fault = (step, { own }) => own.take(step);
  const found = await firstMismatch(faultySite(folder.path, () => none));
  assert.equal(found && describeMismatch(found.mismatch), undefined);
});

for (const [name, plant] of Object.entries(faults)) {
  test(`random programs find that ${name}`, async () => {
    using folder = createMemoryFolder();
    assert.ok(await firstMismatch(faultySite(folder.path, plant)));
  });
}

test('a program that differs shrinks to a few steps', async () => {
  using folder = createMemoryFolder();
  const site = faultySite(folder.path, faults['a function leaks to the other connection'] as () => Fault);
  const found = await firstMismatch(site);
  assert.ok(found);
  const { steps } = await shrink(site, found.program, found.mismatch, []);
  assert.ok(
    steps.length <= 10 && found.mismatch.steps.length > 10,
    `${found.mismatch.steps.length} steps became ${steps.length}`,
  );
});
