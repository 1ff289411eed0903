import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { defaultReplicationLimits } from '../config/interface.ts';
import type { Feeds, ReplicationSink } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime, nullLogger, type Random } from '../runtime/interface.ts';
import { parseSchedule, ScheduledReplicator } from './scheduled-replicator.ts';

const minute = 60_000;
const hour = 60 * minute;
const always = (value: number): Random => ({ next: () => value, bytes: () => new Uint8Array() });
const local = (...time: [number, number, number, number?, number?]) => new Date(...time).getTime();

test('a cron expression is due at that local time, and replicas start within five minutes after it', () => {
  const nightly = parseSchedule('0 3 * * *');
  const evening = local(2030, 0, 10, 22);
  assert.equal(nightly.nextAtMs(evening, always(0)), local(2030, 0, 11, 3));
  assert.equal(nightly.nextAtMs(local(2030, 0, 11, 3), always(0)), local(2030, 0, 12, 3));
  assert.equal(nightly.nextAtMs(evening, always(1)), local(2030, 0, 11, 3, 5));
  assert.equal(parseSchedule('*/10 * * * *').nextAtMs(evening, always(1)), evening + 11 * minute);
});

test('an interval counts from the last refresh, and missed ones are spread after a restart', () => {
  const often = parseSchedule('every 15m');
  assert.equal(often.nextAtMs(hour, always(1)), hour + 15 * minute);
  assert.equal(often.catchUpAtMs(hour, always(0)), hour);
  assert.equal(often.catchUpAtMs(hour, always(1)), hour + 1.5 * minute);
});

test('a schedule that is invalid, never due or too frequent is refused', () => {
  const dates = ['2099-12-11 14:00', '12.11.2099 14:00'];
  const others = ['', 'every', 'every 5', 'every 999ms', 'daily at 3', '0 0 3 * * *', '61 * * * *', '0 0 30 2 *'];
  for (const text of [...dates, ...others]) {
    assert.throws(() => parseSchedule(text), { code: 'INVALID_ARGUMENT' }, text);
  }
  assert.throws(() => parseSchedule('every 6M'), { hint: /6m for minutes, or 180d/ });
});

test('a nightly refresh runs once in the nights in which clocks change', (t) => {
  const { TZ } = process.env;
  t.after(() => (TZ === undefined ? delete process.env['TZ'] : Object.assign(process.env, { TZ })));
  process.env['TZ'] = 'Europe/Berlin';
  const nightly = parseSchedule('30 2 * * *');
  const runsAfter = (time: string) => {
    const first = nightly.nextAtMs(Date.parse(time), always(0));
    return [first, nightly.nextAtMs(first + 1, always(0))].map((atMs) => new Date(atMs).toISOString());
  };
  // 02:30 does not exist in this night.
  assert.deepEqual(runsAfter('2027-03-27T12:00Z'), ['2027-03-28T01:00:00.000Z', '2027-03-29T00:30:00.000Z']);
  // 02:30 exists twice.
  assert.deepEqual(runsAfter('2027-10-30T12:00Z'), ['2027-10-31T00:30:00.000Z', '2027-11-01T01:30:00.000Z']);
});

/** A replica under a clock of the test, and an upstream that is there or not. */
class World {
  nowMs = 1_900_000_000_000;
  isUpstreamDown = false;
  /** Last transaction of the upstream. */
  tip = 1;
  received = 0;
  shown = 0;
  /** How often everything was shown. */
  refreshes = 0;
  /** Sessions that are open at the same time. */
  open = 0;
  mostOpen = 0;
  readonly #timers = new Set<{ readonly atMs: number; readonly action: () => void }>();
  readonly #listeners = new Set<() => void>();
  readonly #folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-refresh-'));
  replicator: ScheduledReplicator;

  constructor(t: TestContext, schedule: string) {
    t.after(() => rmSync(this.#folder, { recursive: true }));
    this.replicator = this.restart(schedule);
  }

  restart(schedule: string): ScheduledReplicator {
    this.#timers.clear();
    this.replicator = new ScheduledReplicator({
      schedule: parseSchedule(schedule),
      lastRefreshPath: path.join(this.#folder, 'refresh.json'),
      content: { databaseBytes: () => 0, currentFile: async () => undefined },
      replicator: {
        sink: this.#sink(),
        feeds: this.#feeds(),
        tokens: { get: async () => 'token', reportRefused: () => {} },
        runtime: this.#runtime(),
        limits: defaultReplicationLimits,
        upstream: { host: 'nowhere', port: 1, database: 'shop', username: '', password: '' },
        transport: { openExport: () => assert.fail('the feeds are used') },
        identity: { replicaId: 'node/shop', replicaName: 'berlin' },
      },
    });
    this.replicator.start();
    return this.replicator;
  }

  #runtime() {
    const after = (delayMs: number, action: () => void) => {
      const timer = { atMs: this.nowMs + delayMs, action };
      this.#timers.add(timer);
      return { cancel: () => void this.#timers.delete(timer) };
    };
    const sleep = (delayMs: number, signal?: AbortSignal) =>
      new Promise<void>((resolve, reject) => {
        after(delayMs, resolve);
        signal?.addEventListener('abort', () => reject(new Error('cancelled')), { once: true });
      });
    return {
      ...createNodeRuntime(nullLogger),
      clock: { nowMs: () => this.nowMs, monotonicMs: () => this.nowMs },
      timers: { after, sleep },
      random: { next: () => 0, bytes: () => new Uint8Array() },
    };
  }

  #sink(): ReplicationSink {
    const positions = () => ({
      tip: this.received,
      durable: this.received,
      commit: this.received,
      applied: this.shown,
      term: 1,
    });
    const sink: Partial<ReplicationSink> = {
      positions,
      unappliedBytes: () => 0,
      subscribe: (listener) => {
        this.#listeners.add(listener);
        return () => this.#listeners.delete(listener);
      },
      applyAllCommitted: async () => {
        this.refreshes += 1;
        this.shown = this.received;
      },
    };
    return sink as ReplicationSink;
  }

  #feeds(): Feeds {
    const open: Feeds['open'] = (_start, owner) => {
      this.open += 1;
      this.mostOpen = Math.max(this.mostOpen, this.open);
      setImmediate(() => {
        if (this.isUpstreamDown) {
          this.open -= 1;
          owner.onEnd(new QuorateError('UNAVAILABLE', 'no connection'));
          return;
        }
        const position = { tipTxId: this.tip, commitTxId: this.tip, unsentBytes: 100, counts: false };
        owner.report({ kind: 'heard', upstream: position, began: true });
        owner.report({ kind: 'streaming' });
        this.received = this.tip;
        for (const listener of this.#listeners) {
          listener();
        }
      });
      return {
        close: () => {
          this.open -= 1;
        },
      };
    };
    return { open } as Feeds;
  }

  /** Moves the clock, and runs what is due on the way. */
  async pass(byMs: number): Promise<void> {
    const endMs = this.nowMs + byMs;
    await settle();
    for (;;) {
      const [next] = [...this.#timers].filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs);
      if (next === undefined) {
        break;
      }
      this.#timers.delete(next);
      this.nowMs = Math.max(this.nowMs, next.atMs);
      next.action();
      await settle();
    }
    this.nowMs = endMs;
  }
}

async function settle(): Promise<void> {
  for (let turn = 0; turn < 10; turn += 1) {
    await new Promise((resolve) => setImmediate(resolve));
  }
}

test('a replica is refreshed at once and then at its times, and shows nothing in between', async (t) => {
  const world = new World(t, 'every 15m');
  await using _ = world.replicator;
  await world.pass(0);
  const firstMs = world.nowMs;
  assert.deepEqual([world.refreshes, world.shown, world.open], [1, 1, 0]);
  world.tip = 7;
  await world.pass(14 * minute);
  const { state, lagMs, refresh } = world.replicator.status();
  assert.deepEqual([state, lagMs, world.shown], ['scheduled', 14 * minute, 1]);
  assert.deepEqual(refresh, {
    schedule: 'every 15m',
    asOfMs: firstMs,
    nextAtMs: firstMs + 15 * minute,
    transfer: { kind: 'log', logBytes: 100, pagesBytes: undefined, fileBytes: undefined },
  });
  await world.pass(minute);
  assert.deepEqual([world.refreshes, world.shown], [2, 7]);
});

test('refreshes that were missed while the upstream was down are made up once, and never overlap', async (t) => {
  const world = new World(t, 'every 15m');
  await using _ = world.replicator;
  await world.pass(0);
  world.isUpstreamDown = true;
  world.tip = 3;
  await world.pass(60 * minute);
  const { state, lastError, refresh } = world.replicator.status();
  assert.deepEqual([state, lastError?.code, refresh?.nextAtMs], ['backing-off', 'UNAVAILABLE', 0]);
  world.isUpstreamDown = false;
  await world.pass(minute);
  assert.deepEqual([world.refreshes, world.shown, world.mostOpen], [2, 3, 1]);
  assert.equal(world.replicator.status().lastError, undefined);
  await world.pass(13 * minute);
  assert.equal(world.refreshes, 2);
});

test('refreshes that were missed while the node was down are made up once, and others wait for their time', async (t) => {
  const world = new World(t, '0 * * * *');
  await world.pass(0);
  await world.replicator[Symbol.asyncDispose]();
  world.nowMs += 5 * 60 * minute;
  world.restart('0 * * * *');
  await world.pass(0);
  assert.equal(world.refreshes, 2);
  await world.replicator[Symbol.asyncDispose]();
  await using again = world.restart('0 * * * *');
  await world.pass(0);
  assert.equal(world.refreshes, 2);
  assert.equal(again.status().state, 'scheduled');
});

test('a refresh on request shows what is committed by then, and reports an error at once while attempts continue', async (t) => {
  const world = new World(t, '0 3 * * *');
  await using replicator = world.replicator;
  await world.pass(0);
  world.nowMs += minute;
  world.tip = 5;
  await Promise.all([replicator.refresh(), replicator.refresh()]);
  assert.deepEqual([world.refreshes, world.shown], [2, 5]);
  world.isUpstreamDown = true;
  world.nowMs += minute;
  world.tip = 6;
  await assert.rejects(replicator.refresh(), { code: 'UNAVAILABLE' });
  world.isUpstreamDown = false;
  await world.pass(minute);
  assert.equal(world.shown, 6);
});

test('a replica is refreshed in time after its clock was ahead', async (t) => {
  const world = new World(t, 'every 15m');
  await world.pass(0);
  await world.replicator[Symbol.asyncDispose]();
  world.nowMs -= 365 * 24 * 60 * minute;
  await using _ = world.restart('every 15m');
  await world.pass(15 * minute);
  assert.equal(world.refreshes, 2);
});

test('a replica that has changed since its last refresh, for example as a primary, is refreshed at once', async (t) => {
  const world = new World(t, '0 3 * * *');
  await world.pass(0);
  await world.replicator[Symbol.asyncDispose]();
  world.shown += 1;
  world.tip = 2;
  await using replicator = world.restart('0 3 * * *');
  assert.equal(replicator.status().refresh?.asOfMs, 0);
  await world.pass(0);
  assert.equal(world.refreshes, 2);
});
