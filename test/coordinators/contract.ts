/** What every coordinator promises, as tests. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { type TestContext, test } from 'node:test';
import { maxPendingCalls } from '../../src/cluster/coordinator.ts';
import {
  type Coordinator,
  type CoordinatorSettings,
  maxCoordinatorEntries,
  maxCoordinatorValueBytes,
  openCoordinator,
} from '../../src/cluster/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { until } from '../until.ts';
import { Mirrored } from './mirrored.ts';
import { CoordinatorProcess } from './process-handle.ts';

export interface SemanticsSubject {
  /** As in the names of the tests. */
  readonly name: string;
  /** A coordinator of this process; all of them reach the same entries. */
  readonly open: (t: TestContext) => Promise<Coordinator>;
}

export interface ContractSubject {
  readonly name: string;
  readonly settings: () => CoordinatorSettings;
}

/** A coordinator of this process that is closed with the test. */
export async function opened(t: Pick<TestContext, 'after'>, settings: CoordinatorSettings): Promise<Coordinator> {
  const coordinator = await openCoordinator(settings, createNodeRuntime());
  assert.ok(coordinator !== undefined);
  t.after(() => coordinator[Symbol.asyncDispose]());
  return coordinator;
}

/** Keys that no other test uses. */
export function freshPrefix(): string {
  return `${randomUUID()}/`;
}

/** The whole contract, for a coordinator that several processes reach. */
export function testContract({ name, settings }: ContractSubject): void {
  testSemantics({ name, open: (t) => opened(t, settings()) });

  test(`${name}: of commits that several processes make at once none is lost, and a mirror sees them`, async (t) => {
    const processes = [1, 2, 3].map(() => new CoordinatorProcess(t, settings()));
    const key = `${freshPrefix()}counter`;
    const coordinator = await opened(t, settings());
    const mirrored = new Mirrored(t, coordinator, key);
    const times = 20;
    const answers = await Promise.all(processes.map((child) => child.ask({ kind: 'count', key, times })));
    const revisions = answers.flat() as number[];
    assert.equal(new Set(revisions).size, processes.length * times);
    const entry = await coordinator.get(key);
    assert.equal(entry?.value, String(processes.length * times));
    assert.equal(entry?.changedRevision, Math.max(...revisions));
    assert.equal(entry?.createdRevision, Math.min(...revisions));
    await mirrored.reach(Math.max(...revisions));
    assert.deepEqual(mirrored.entries.get(key), entry);
  });

  test(`${name}: a renewal is not refused when the limit of other calls is reached`, async (t) => {
    const coordinator = await opened(t, settings());
    const key = `${freshPrefix()}beat`;
    const reads = Array.from({ length: maxPendingCalls }, () => coordinator.get(key));
    const refused = assert.rejects(coordinator.get(key), { code: 'OVERLOADED' });
    assert.ok((await coordinator.renew([], [{ key, value: '1' }])).done);
    await Promise.all([refused, ...reads]);
  });
}

/** What one process can see. */
export function testSemantics({ name, open }: SemanticsSubject): void {
  test(`${name}: a commit happens when all its conditions hold, and else not at all`, async (t) => {
    const coordinator = await open(t);
    const a = `${freshPrefix()}a`;
    const b = `${freshPrefix()}b`;
    const first = await coordinator.commit([{ key: a, changedRevision: 0 }], [{ key: a, value: 'one' }]);
    assert.ok(first.done);
    const entry = await coordinator.get(a);
    assert.deepEqual(entry, {
      key: a,
      value: 'one',
      createdRevision: first.revision,
      changedRevision: first.revision,
    });

    const refused = await coordinator.commit(
      [
        { key: a, changedRevision: first.revision },
        { key: b, changedRevision: first.revision },
      ],
      [
        { key: a, value: undefined },
        { key: b, value: 'two' },
      ],
    );
    assert.equal(refused.done, false);
    assert.equal((await coordinator.get(a))?.value, 'one');
    assert.equal(await coordinator.get(b), undefined);

    const both = await coordinator.commit(
      [
        { key: a, changedRevision: first.revision },
        { key: b, changedRevision: 0 },
      ],
      [
        { key: a, value: '' },
        { key: b, value: 'zwei — 二' },
      ],
    );
    assert.ok(both.done && both.revision > first.revision);
    assert.deepEqual(
      [await coordinator.get(a), await coordinator.get(b)].map((found) => [
        found?.value,
        found?.createdRevision,
        found?.changedRevision,
      ]),
      [
        ['', first.revision, both.revision],
        ['zwei — 二', both.revision, both.revision],
      ],
    );
  });

  test(`${name}: a key that is made again has a later creation, and revisions only grow`, async (t) => {
    const coordinator = await open(t);
    const key = `${freshPrefix()}key`;
    const created: number[] = [];
    let revision = 0;
    for (let round = 0; round < 5; round += 1) {
      const made = await coordinator.commit([{ key, changedRevision: 0 }], [{ key, value: `${round}` }]);
      assert.ok(made.done && made.revision > revision);
      created.push((await coordinator.get(key))?.createdRevision ?? 0);
      const gone = await coordinator.commit([{ key, changedRevision: made.revision }], [{ key, value: undefined }]);
      assert.ok(gone.done && gone.revision > made.revision);
      revision = (await coordinator.list(key)).revision;
      assert.ok(revision >= gone.revision);
      assert.equal(await coordinator.get(key), undefined);
    }
    assert.deepEqual(
      created,
      [...new Set(created)].sort((x, y) => x - y),
    );
    assert.equal(created.length, 5);
  });

  test(`${name}: a list holds what is under a prefix, in order, at one revision`, async (t) => {
    const coordinator = await open(t);
    const prefix = freshPrefix();
    const keys = ['b', 'a/2', 'a/1', 'a', 'é', 'z'].map((end) => prefix + end);
    const { revision } = await coordinator.commit(
      [],
      keys.map((key) => ({ key, value: `value of ${key}` })),
    );
    await coordinator.commit([], [{ key: `${prefix.slice(0, -1)}0`, value: 'beside it' }]);
    const all = await coordinator.list(prefix);
    assert.deepEqual(
      all.entries.map(({ key }) => key.slice(prefix.length)),
      ['a', 'a/1', 'a/2', 'b', 'z', 'é'],
    );
    assert.ok(all.entries.every(({ changedRevision }) => changedRevision === revision));
    assert.ok(all.revision > revision);
    assert.equal((await coordinator.list(`${prefix}a/`)).entries.length, 2);
    assert.deepEqual((await coordinator.list(`${prefix}nothing`)).entries, []);
  });

  test(`${name}: a mirror has the wanted entries under its prefix, and follows whole commits and renewals`, async (t) => {
    const coordinator = await open(t);
    const writer = await open(t);
    const prefix = freshPrefix();
    const put = (value: string | undefined, ...names: string[]) => names.map((end) => ({ key: prefix + end, value }));
    await writer.commit([], [...put('0', 'a', 'b', 'gone', 'unwanted'), { key: freshPrefix(), value: 'outside' }]);
    const mirrored = new Mirrored(t, coordinator, prefix);
    await mirrored.until('gone');
    assert.deepEqual(mirrored.values(), { a: '0', b: '0', gone: '0' });
    await writer.commit([], put(undefined, 'gone'));
    await Promise.all(['1', '2', '3'].map((value) => writer.commit([], put(value, 'a', 'b', 'unwanted'))));
    const epoch = await writer.commit([], put('', 'epoch'));
    const renew = (changedRevision: number, value: string) =>
      coordinator.renew([{ key: `${prefix}epoch`, changedRevision }], put(value, 'a', 'b'));
    assert.equal((await renew(epoch.revision, 'renewed')).done, true);
    assert.equal((await renew(epoch.revision - 1, 'refused')).done, false);
    await mirrored.reach((await writer.commit([], put('last', 'unwanted'))).revision);
    assert.deepEqual(mirrored.values(), { a: 'renewed', b: 'renewed', epoch: '' });
    assert.deepEqual(mirrored.entries.get(`${prefix}a`), await writer.get(`${prefix}a`));
    assert.equal(mirrored.completeUpdates, 1);
    for (const { entries } of mirrored.updates) {
      const revisionOf = (end: string) => entries.find(({ key }) => key === prefix + end)?.changedRevision;
      assert.equal(revisionOf('a'), revisionOf('b'));
    }
  });

  test(`${name}: a listener that throws is called again, but not after its mirror has ended`, async (t) => {
    const coordinator = await open(t);
    const prefix = freshPrefix();
    let calls = 0;
    const mirror = coordinator.mirror(prefix, {
      wantsKey: () => true,
      update: () => {
        calls += 1;
        throw new Error('the listener of a test');
      },
    });
    await until('it was called', () => calls > 0);
    let before = calls;
    await coordinator.commit([], [{ key: `${prefix}a`, value: '' }]);
    await until('it was called again', () => calls > before);
    mirror[Symbol.dispose]();
    before = calls;
    await coordinator.commit([], [{ key: `${prefix}b`, value: '' }]);
    await new Mirrored(t, coordinator, prefix).until('b');
    assert.equal(calls, before);
  });

  test(`${name}: what is too large or makes no sense is refused and changes nothing`, async (t) => {
    const coordinator = await open(t);
    const prefix = freshPrefix();
    const key = `${prefix}key`;
    const put = (...keys: string[]) => keys.map((each) => ({ key: each, value: 'x' }));
    const many = Array.from({ length: 101 }, (_, i) => `${prefix}${i}`);
    const largest = 'x'.repeat(maxCoordinatorValueBytes);
    for (const [changes, code] of [
      [[{ key, value: `${largest}x` }], 'MESSAGE_TOO_LARGE'],
      [put('k'.repeat(1025)), 'MESSAGE_TOO_LARGE'],
      [put(...many), 'MESSAGE_TOO_LARGE'],
      [many.slice(0, 5).map((each) => ({ key: each, value: largest })), 'MESSAGE_TOO_LARGE'],
      [put(key, key), 'INVALID_ARGUMENT'],
      [put(''), 'INVALID_ARGUMENT'],
      [put('a\0b'), 'INVALID_ARGUMENT'],
    ] as const) {
      await assert.rejects(coordinator.commit([], changes), { code });
    }
    await assert.rejects(coordinator.get(''), { code: 'INVALID_ARGUMENT' });
    assert.deepEqual((await coordinator.list(prefix)).entries, []);
    assert.ok((await coordinator.commit([], [{ key, value: largest }])).done);
    assert.equal((await coordinator.get(key))?.value, largest);
  });

  test(`${name}: more entries than are read at once are refused, not cut off, but all keys can be read`, async (t) => {
    const coordinator = await open(t);
    const prefix = freshPrefix();
    const key = (i: number) => `${prefix}${String(i).padStart(4, '0')}`;
    for (let i = 0; i < maxCoordinatorEntries; i += 100) {
      await coordinator.commit(
        [],
        Array.from({ length: 100 }, (_, j) => ({ key: key(i + j), value: '' })),
      );
    }
    assert.equal((await coordinator.list(prefix)).entries.length, maxCoordinatorEntries);
    await coordinator.commit([], [{ key: key(maxCoordinatorEntries), value: '' }]);
    await assert.rejects(coordinator.list(prefix), { code: 'RESULT_TOO_LARGE' });
    const keys = Array.from({ length: maxCoordinatorEntries + 1 }, (_, i) => key(i));
    assert.deepEqual(await coordinator.keys(prefix), keys);
    const mirrored = new Mirrored(t, coordinator, prefix);
    await mirrored.until('0000');
    assert.deepEqual(mirrored.updates[0]?.entries.map((entry) => entry.key).sort(), keys);
    for (let i = 0; i <= maxCoordinatorEntries; i += 100) {
      await coordinator.commit(
        [],
        Array.from({ length: 100 }, (_, j) => ({ key: key(i + j), value: undefined })),
      );
    }
  });

  test(`${name}: a closed coordinator refuses calls`, async (t) => {
    const coordinator = await open(t);
    await coordinator[Symbol.asyncDispose]();
    await assert.rejects(coordinator.get('key'), { code: 'CANCELLED' });
  });
}
