import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { type Coordinator, GroupStore } from '../../../cluster/interface.ts';
import { LocalCoordinator } from '../../../cluster/local-coordinator.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { defaultRules } from '../../basics/group-config/group-changes.ts';
import { RollbackGuard } from './rollback-guard.ts';

const runtime = createNodeRuntime();

/** A group of two members, and the folder of the first one with a counter that may differ from the published one. */
async function setUp(t: TestContext, counters: { readonly stored: number; readonly published: number }) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-rollback-guard-'));
  const coordinator = await LocalCoordinator.open(
    { directory: path.join(directory, 'coordinator'), timeoutMs: 20_000 },
    runtime,
  );
  t.after(async () => {
    await coordinator[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  });
  const roles = { priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
  const members = ['one', 'two'].map((name) => ({
    nodeId: name,
    name,
    host: name,
    port: 1,
    httpUrl: '',
    zone: '',
    ...roles,
  }));
  const store = new GroupStore(coordinator, 'shop');
  await store.create({ database: 'shop', databaseId: '', termBase: 0, members, ...defaultRules() }, 'two');
  await coordinator.commit([], [{ key: 'progress/one', value: String(counters.published) }]);
  writeFileSync(path.join(directory, 'progress.json'), JSON.stringify({ counter: counters.stored }));
  const isLearner = async () => (await store.read()).config?.members[0]?.learner;
  return { directory, coordinator, isLearner };
}

async function checked(directory: string, coordinator: Coordinator, isDuplicateNode = false): Promise<RollbackGuard> {
  const guard = new RollbackGuard({
    directory,
    nodeId: 'one',
    coordinator,
    runtime,
    isDuplicateNode: async () => isDuplicateNode,
  });
  const started = new Promise<void>((resolve) => guard.start(resolve));
  assert.equal(guard.mayVote, false);
  await started;
  assert.equal(guard.mayVote, true);
  return guard;
}

for (const [situation, stored, isDuplicateNode, expected] of [
  ['a folder that is behind the coordinator loses its votes', 4, false, true],
  ['a current folder keeps its votes', 5, false, false],
  ['a folder that is ahead of the coordinator keeps its votes', 6, false, false],
  ['an old copy of a node that still runs takes no votes from it', 4, true, false],
] as const) {
  test(situation, async (t) => {
    const { directory, coordinator, isLearner } = await setUp(t, { stored, published: 5 });
    using _guard = await checked(directory, coordinator, isDuplicateNode);
    assert.equal(await isLearner(), expected);
  });
}

test('a counter is published only after it is durable in the folder', async (t) => {
  const { directory, coordinator } = await setUp(t, { stored: 5, published: 5 });
  const durable = t.mock.method(runtime.files, 'writeFileAtomicSync');
  const seen = Promise.withResolvers<unknown>();
  t.mock.method(coordinator, 'commit', async (_conditions: unknown, changes: readonly { value: string }[]) => {
    const stored = JSON.parse(readFileSync(path.join(directory, 'progress.json'), 'utf8')).counter;
    seen.resolve({ published: changes[0]?.value, stored, durableWrites: durable.mock.callCount() });
  });
  using _guard = await checked(directory, coordinator);
  assert.deepEqual(await seen.promise, { published: '6', stored: 6, durableWrites: 1 });
});
