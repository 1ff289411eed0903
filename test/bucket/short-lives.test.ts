/**
 * Instances that live for a moment leave no growing work for their successors. More instances:
 * QUORATE_SHORT_LIVES=500 npm test -- test/bucket/short-lives.test.ts
 */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { after, before, suite, test } from 'node:test';
import { median } from '../../bench/measuring/median.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import type { TestScope } from '../server-process.ts';
import { BucketFixture } from './bucket-fixture.ts';
import { Container } from './container.ts';

const instanceCount = Number(process.env['QUORATE_SHORT_LIVES'] ?? 30);
const instancesPerTest = 10;

/**
 * A start reads about 64 unmerged uploads of each of three databases, and up to 128 commits of the coordinator since its checkpoint. Either
 * can be twice as long if an instance has ended before its merge or checkpoint.
 */
const maxStartRequests = 1_000;

interface Start {
  readonly startMs: number;
  readonly requests: number;
}

suite('instances that answer one request', { skip: s3ServerMissing }, () => {
  const cleanups = new AsyncDisposableStack();
  const scope: TestScope = { after: (cleanup) => cleanups.defer(async () => void (await cleanup())) };
  let fixture: BucketFixture;

  before(async () => {
    fixture = await BucketFixture.open(scope);
  });
  after(() => cleanups.disposeAsync());

  async function live(number: number, bucket = fixture): Promise<Start> {
    const { toBucket } = await bucket.links('instance');
    toBucket.requests.length = 0;
    const sinceMs = performance.now();
    const container = await Container.start(scope, bucket, 'instance');
    const start = { startMs: Math.round(performance.now() - sinceMs), requests: toBucket.requests.length };
    assert.deepEqual(await container.visit(), { number });
    await container.stop();
    rmSync(container.folder, { recursive: true });
    return start;
  }

  for (let first = 1; first <= instanceCount; first += instancesPerTest) {
    test(`the starts from ${first} on send a bounded number of requests`, async () => {
      const starts: Start[] = [];
      for (let number = first; number < first + instancesPerTest; number += 1) {
        starts.push(await live(number));
      }
      console.log(`milliseconds: ${starts.map(({ startMs }) => startMs)}`);
      console.log(`requests: ${starts.map(({ requests }) => requests)}; objects: ${(await fixture.keys()).length}`);
      assert.ok(starts.every(({ requests }) => requests <= maxStartRequests));
    });
  }

  test('a start then takes at most twice as long as after one instance', async (t) => {
    const ratios: number[] = [];
    for (let round = 1; round <= 5; round += 1) {
      const fresh = await BucketFixture.open(t);
      await live(1, fresh);
      const afterOne = await live(2, fresh);
      const afterMany = await live(Math.ceil(instanceCount / instancesPerTest) * instancesPerTest + round);
      ratios.push(afterMany.startMs / afterOne.startMs);
    }
    console.log(`ratios: ${ratios.map((ratio) => ratio.toFixed(2))}`);
    assert.ok(median(ratios) <= 2);
  });
});
