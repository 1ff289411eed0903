import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { createNodeRuntime, type Runtime } from '../../../runtime/interface.ts';
import type { Problem } from '../../status/assess/node-problems.ts';
import { ProblemRecorder } from '../../status/render/problem-recorder.ts';
import { electionEvent } from './election-event.ts';
import { NodeHistory } from './node-history.ts';

/** A runtime whose clock and timers move only when the test says so. */
function controlled(t: TestContext) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-history-'));
  t.after(() => rmSync(directory, { recursive: true }));
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'Date'], now: 1_000_000 });
  const real = createNodeRuntime();
  const clock = { nowMs: () => Date.now(), monotonicMs: () => Date.now() };
  const runtime: Runtime = { ...real, clock };
  return { runtime, file: path.join(directory, 'events.json') };
}

const elected = (database: string, more: object = {}) =>
  electionEvent({
    database,
    kind: 'automatic',
    candidate: 'two',
    atMs: 0,
    previousLeader: 'a',
    previousTerm: 1,
    silentMs: 1_524,

    numbers: { dataMembers: 3, holders: 2, answers: 2, votes: 1 },
    answered: 2,
    mayLose: 0,
    timings: { ask: 100 },
    votes: [{ nodeId: 'a', name: 'one', answer: 'no answer' }],
    term: 2,
    ...more,
  });

test('a failover of many databases is one event, which survives a restart', (t) => {
  const { runtime, file } = controlled(t);
  const history = new NodeHistory(runtime, file);
  for (let index = 0; index < 2_000; index += 1) {
    const event = elected(`d${index}`);
    assert.ok(event !== undefined);
    history.record(event);
  }
  history[Symbol.dispose]();
  const [event, ...others] = new NodeHistory(runtime, file).list();
  assert.deepEqual(others, []);
  assert.deepEqual([event?.text, event?.count, event?.databases.length], ['two replaced one as primary', 2_000, 50]);
  assert.equal(event?.detail, 'one was silent for 1.5 s. The election took 100 ms. Nothing was lost.');
});

test('a history is bounded, and a damaged one begins anew', (t) => {
  const { runtime, file } = controlled(t);
  writeFileSync(file, '{"format":1,"events":[{"kind":1}]}');
  const history = new NodeHistory(runtime, file);
  assert.deepEqual(history.list(), []);
  for (let index = 0; index < 400; index += 1) {
    history.record({ kind: 'problem', level: 'broken', text: `problem ${index}`, detail: '', databases: [] });
  }
  assert.deepEqual([history.list().length, history.list()[0]?.text], [300, 'problem 399']);
  history[Symbol.dispose]();
});

test('a loss is told, and a member that continues after an idle time is no event', () => {
  const loss = elected('shop', { mayLose: 3 });
  assert.deepEqual([loss?.level, loss?.detail.endsWith('Up to 3 transactions may be lost.')], ['at-risk', true]);
  assert.match(elected('shop', { mayLose: 3, isLossUnknown: true })?.detail ?? '', /lost, and any that followed/);
  assert.equal(elected('shop', { previousLeader: 'two itself' }), undefined);
  assert.equal(
    elected('shop', { refusal: { rule: 'better-member', message: 'three is a better candidate' } }),
    undefined,
  );
  const stopped = elected('shop', { silentMs: 3, resigned: true });
  assert.match(stopped?.detail ?? '', /^one gave up the role, as when it is stopped\. /);
});

test('a problem is noted when it begins and when it ends', (t) => {
  const { runtime, file } = controlled(t);
  using history = new NodeHistory(runtime, file);
  let problems: readonly Problem[] = [];
  using _lasting = new ProblemRecorder(runtime, history, () => problems);
  problems = ['shop', 'stock'].map((database) => ({
    id: 'DIVERGED',
    text: 'it has diverged',
    hint: 'Repair it.',
    resolvedText: 'replicates again',
    database,
  }));
  for (let look = 0; look < 3; look += 1) {
    t.mock.timers.tick(10_000);
  }
  problems = [];
  t.mock.timers.tick(10_000);
  assert.deepEqual(
    history.list().map(({ kind, text, detail, count }) => [kind, text, detail, count]),
    [
      ['solved', 'replicates again', 'The problem lasted about 30 s.', 2],
      ['problem', 'it has diverged', 'Repair it.', 2],
    ],
  );
});

test('a look for problems that fails ends none of them, and the next look follows', (t) => {
  const { runtime, file } = controlled(t);
  using history = new NodeHistory(runtime, file);
  let look = (): Problem[] => [{ id: 'DISK_FULL', text: 'the disk is full', hint: '', resolvedText: 'it has room' }];
  using _lasting = new ProblemRecorder(runtime, history, () => look());
  const kindsAfterLook = () => {
    t.mock.timers.tick(10_000);
    return history.list().map(({ kind }) => kind);
  };
  assert.deepEqual(kindsAfterLook(), ['problem']);
  look = () => {
    throw new Error('the data folder is gone');
  };
  assert.deepEqual(kindsAfterLook(), ['problem']);
  look = () => [];
  assert.deepEqual(kindsAfterLook(), ['solved', 'problem']);
});
