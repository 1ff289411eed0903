import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { until } from '../../../../test/until.ts';
import type { DatabaseSettings } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ListDatabasesResponse } from '../../../proto/interface.ts';
import { createNodeRuntime, nullLogger } from '../../../runtime/interface.ts';
import { DatabaseSpecification } from '../../basics/settings/specification.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { ServerFollower } from './server-follower.ts';

const refuse = () => Promise.reject(new Error('not asked for'));

const address = { host: '10.0.0.1', port: 3322, username: 'admin', password: 'secret' };

function followed(name: string): ManagedDatabase {
  const upstream = { ...address, database: name };
  const settings: DatabaseSettings = {
    role: 'replica',
    term: 0,
    replication: { enabled: true, upstream, followed: 'up' },
  };
  const databaseId: Uint8Array = Buffer.from(name);
  return {
    name,
    databaseId,
    settings,
    specification: new DatabaseSpecification({ name, settings }),
  } as ManagedDatabase;
}

const allIdle = { find: followed, changeCount: 0, active: { list: () => [] } };

type Answer = readonly string[] | QuorateError;

const options = {
  nodeId: 'me',
  upstream: () => ({ ...address, database: 'systemdb' }),
  isWanted: () => true,
  delete: refuse,
  setAside: refuse,
  intervalMs: 1000,
  maxIntervalMs: 8000,
};

/** Lets a follower see some answers one after the other, and tells what it did after each. */
async function rounds(here: readonly string[], answers: readonly Answer[]) {
  const databases = new Map(here.map((name) => [name, followed(name)]));
  const done: string[][] = [];
  const waits: number[] = [];
  const finished = Promise.withResolvers<void>();
  const runtime = createNodeRuntime();
  let actions: string[] = [];
  const sleep = (delayMs: number) => {
    waits.push(delayMs);
    done.push(actions);
    actions = [];
    if (done.length < answers.length) {
      return Promise.resolve();
    }
    finished.resolve();
    return refuse();
  };
  const follower = new ServerFollower({
    runtime: { ...runtime, timers: { ...runtime.timers, sleep }, random: { ...runtime.random, next: () => 0.5 } },
    ...options,
    delete: async (name, check) => {
      check?.(databases.get(name) as ManagedDatabase);
      actions.push(`delete ${name}`);
      databases.delete(name);
    },
    setAside: async (name) => {
      actions.push(`set aside ${name}`);
      databases.delete(name);
    },
    directory: { listDatabases: () => answerOf(answers[done.length] as Answer) },
    databases: {
      ...allIdle,
      list: () => [...databases.values()],
      changeSettings: refuse,
      create: async (name) => {
        actions.push(`create ${name}`);
        const database = followed(name);
        databases.set(name, database);
        return database;
      },
    },
  });
  follower.start();
  await finished.promise;
  await follower[Symbol.asyncDispose]();
  return { done, waits, status: follower.status() };
}

async function answerOf(answer: Answer): Promise<ListDatabasesResponse> {
  if (answer instanceof QuorateError) {
    throw answer;
  }
  const listed = answer.map((database) => ({ database, state: 'open', databaseId: Buffer.alloc(0), path: [] }));
  return { nodeId: 'up', databases: listed, deletedIds: [Buffer.from('a')], digest: Buffer.alloc(0) };
}

const gone = new QuorateError('UNAVAILABLE', 'connection refused');

test('a database is deleted when the other server has answered twice without it, not because it was silent', async () => {
  const { done } = await rounds(['a'], [[], gone, gone, gone, [], []]);
  assert.deepEqual(done, [[], [], [], [], ['delete a'], []]);
});

test('a missing database is set aside unless the other server has a record of its deletion', async () => {
  const { done } = await rounds(['a', 'b'], [[], []]);
  assert.deepEqual(done, [[], ['delete a', 'set aside b']]);
});

test('a database that is back in time stays, and its absence is counted anew', async () => {
  const { done } = await rounds(['a'], [[], ['a'], [], ['a', 'b'], ['b'], ['b']]);
  assert.deepEqual(done, [[], [], [], ['create b'], [], ['delete a']]);
});

test('a server that cannot be reached is asked less and less often, and at once again when it is back', async () => {
  const { waits, status } = await rounds([], [gone, gone, gone, gone, gone, [], gone]);
  assert.deepEqual(waits, [750, 1500, 3000, 6000, 6000, 1000, 750]);
  assert.deepEqual([status.state, status.lastError?.code], ['unreachable', 'UNAVAILABLE']);
});

test('of many new databases, the next is created when one has its content', async () => {
  const names = Array.from({ length: 20 }, (_, index) => `tenant-${index}`);
  const created: PromiseWithResolvers<void>[] = [];
  await using follower = new ServerFollower({
    ...options,
    runtime: createNodeRuntime(nullLogger),
    directory: { listDatabases: () => answerOf(names) },
    databases: {
      ...allIdle,
      list: () => [],
      changeSettings: refuse,
      create: async (name) => {
        const content = Promise.withResolvers<void>();
        created.push(content);
        return { ...followed(name), firstFollowAttempt: content.promise } as ManagedDatabase;
      },
    },
  });
  follower.start();
  await until('the first are created', () => created.length > 0);
  const first = created.length;
  for (let done = 0; done < 5; done += 1) {
    await new Promise((resolve) => setImmediate(resolve));
    assert.equal(created.length, first + done);
    created[done]?.resolve();
    await until('the next is created', () => created.length > first + done);
  }
});

test('a poll visits the databases only after a change on either server', async () => {
  let answer = await answerOf(['a']);
  let polls = 0;
  const list = mock.fn(() => [followed('a')]);
  const databases = { ...allIdle, list, changeSettings: refuse, create: refuse };
  const listDatabases = async () => {
    polls += 1;
    return answer;
  };
  await using follower = new ServerFollower({
    ...options,
    intervalMs: 1,
    runtime: createNodeRuntime(nullLogger),
    directory: { listDatabases },
    databases,
  });
  const isVisitedSoon = async () => {
    polls = 0;
    list.mock.resetCalls();
    await until('several polls', () => polls > 3);
    return list.mock.callCount() > 0;
  };
  follower.start();
  assert.deepEqual([await isVisitedSoon(), await isVisitedSoon()], [true, false]);
  databases.changeCount += 1;
  assert.deepEqual([await isVisitedSoon(), await isVisitedSoon()], [true, false]);
  answer = await answerOf(['a', 'b']);
  assert.deepEqual([await isVisitedSoon(), await isVisitedSoon()], [true, true], 'a failed creation is repeated');
});
