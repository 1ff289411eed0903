import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Database } from '../../../database/interface.ts';
import type { PushResponse, PushStart } from '../../../proto/interface.ts';
import { noTransaction, provenClockOffsetMs } from '../../../sqlite/interface.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';
import { HubConnection } from './hub-connection.ts';

/** A line between a member and a hub, whose clocks move only when a message is on its way. */
class Line {
  #elapsedMs = 0;
  /** How much later it is on the hub. */
  offsetMs = 0;
  toHubMs = 0;
  toMemberMs = 0;
  /** A hub of an earlier version does not tell its time. */
  tellsTime = true;
  calls = 0;
  #correctionMs = Number.NaN;

  readonly #connection = new HubConnection(
    {
      connect: async () => ({ client: { multi: { push: async (start: PushStart) => this.#answer(start) } } }),
    } as unknown as UpstreamClients,
    { nowMs: () => this.#hubMs - this.offsetMs, monotonicMs: () => this.#elapsedMs },
  );

  get #hubMs(): number {
    return 1_800_000_000_000 + this.#elapsedMs;
  }

  wait(durationMs: number): void {
    this.#elapsedMs += durationMs;
  }

  /** Sends records, and returns by how much the hub corrects their times. */
  async push(): Promise<number> {
    const hub = { settings: { role: 'replica', replication: {} } } as Database;
    const pushed = { databaseId: new Uint8Array(16), merged: noTransaction, records: Uint8Array.of(1) };
    await this.#connection.push(hub, pushed, new AbortController().signal);
    return this.#correctionMs;
  }

  #answer({ sentAtMs, minClockOffsetMs: minMs }: PushStart): PushResponse {
    this.calls += 1;
    this.wait(this.toHubMs);
    this.#correctionMs = provenClockOffsetMs({ minMs, maxMs: this.#hubMs - sentAtMs });
    const response = { mergedTxId: 0, mergedTerm: 0, mergedFingerprint: 0, sentAtMs: this.tellsTime ? this.#hubMs : 0 };
    this.wait(this.toMemberMs);
    return response;
  }
}

test('a delay in either direction is not taken for a wrong clock, however long it is', async () => {
  for (const delays of [{ toHubMs: 4_000 }, { toMemberMs: 4_000 }, { toHubMs: 45_000, toMemberMs: 2_000 }]) {
    const line = Object.assign(new Line(), delays);
    assert.deepEqual([await line.push(), await line.push()], [0, 0]);
  }
});

test('a wrong clock is corrected from the first records on, and at once after it was set', async () => {
  const line = Object.assign(new Line(), { offsetMs: 5_000, toHubMs: 20, toMemberMs: 30 });
  assert.equal(await line.push(), 4_970);
  line.offsetMs = -5_000;
  assert.equal(await line.push(), -4_980);
  line.offsetMs = 0;
  assert.equal(await line.push(), 0);
});

test('a member asks for the time only if it has no recent answer, also from a hub that does not tell it', async () => {
  for (const tellsTime of [true, false]) {
    const line = Object.assign(new Line(), { tellsTime });
    await line.push();
    await line.push();
    assert.equal(line.calls, 3);
    line.wait(3_600_000);
    await line.push();
    assert.equal(line.calls, 5);
  }
});
