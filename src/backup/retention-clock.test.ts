import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import { RetentionClock } from './retention-clock.ts';

const dayMs = 86_400_000;
const retentionMs = 30 * dayMs;

/** A machine whose clock can be wrong, with a node that can be restarted. */
class Machine {
  realMs = Date.UTC(2030, 0, 1);
  errorMs = 0;
  readonly #path: string;
  #clock: RetentionClock;

  constructor(t: TestContext) {
    const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-clock-'));
    t.after(() => rmSync(folder, { recursive: true }));
    this.#path = path.join(folder, 'clock.json');
    this.#clock = this.restart();
  }

  restart(): RetentionClock {
    const runtime = createNodeRuntime(nullLogger);
    const startMs = this.realMs;
    const clock = {
      ...runtime.clock,
      nowMs: () => this.realMs + this.errorMs,
      monotonicMs: () => this.realMs - startMs,
    };
    this.#clock = new RetentionClock({ ...runtime, clock }, { path: this.#path, retentionMs });
    this.#clock.observe();
    return this.#clock;
  }

  run(days: number): void {
    for (let day = 0; day < days; day += 1) {
      this.#clock.observe();
      this.realMs += dayMs;
    }
    this.#clock.observe();
  }

  /** Whether something with this time expires now. */
  expires(timeMs: number): boolean {
    return timeMs < this.#clock.cutoffMs(retentionMs, undefined);
  }
}

for (const errorDays of [-1_000, -40, 40, 1_000]) {
  for (const restarts of [false, true]) {
    test(`a clock that is wrong by ${errorDays} days expires nothing early; with restarts: ${restarts}`, (t) => {
      const machine = new Machine(t);
      const made: { readonly realMs: number; readonly timeMs: number }[] = [];
      for (let day = 0; day < 120; day += 1) {
        machine.errorMs = day >= 35 && day < 50 ? errorDays * dayMs : 0;
        if (restarts) {
          machine.restart();
        }
        made.push({ realMs: machine.realMs, timeMs: machine.realMs + machine.errorMs });
        machine.run(1);
        const recent = made.filter(({ realMs }) => realMs >= machine.realMs - retentionMs);
        assert.equal(recent.filter(({ timeMs }) => machine.expires(timeMs)).length, 0, `on day ${day}`);
      }
      assert.ok(machine.expires(machine.realMs - retentionMs - dayMs), 'backups expire as usual afterwards');
    });
  }
}

test('a new node whose clock is ahead expires only what the clock of the store confirms', () => {
  const realMs = Date.UTC(2030, 0, 1);
  const runtime = createNodeRuntime(nullLogger);
  const ahead = { ...runtime.clock, nowMs: () => realMs + 1_000 * dayMs, monotonicMs: () => 0 };
  const clock = new RetentionClock({ ...runtime, clock: ahead });
  assert.equal(clock.cutoffMs(retentionMs, undefined), 0);
  assert.equal(clock.cutoffMs(retentionMs, realMs), realMs - retentionMs);
});

test('the backups of a program that runs for a moment each day expire', (t) => {
  const machine = new Machine(t);
  const firstMs = machine.realMs;
  for (let day = 0; day < 31; day += 1) {
    machine.realMs += dayMs;
    machine.restart();
  }
  assert.ok(machine.expires(firstMs));
});
