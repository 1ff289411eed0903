import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SnapshotCall, SnapshotCalls } from '../../../database/interface.ts';
import type { ComparedNode } from '../../../grpc-client/interface.ts';
import { FakeReplica, ScrubbedNode } from './testing/scrubbed-node.ts';

const mebibyte = 1024 * 1024;
const bytesPerSecond = 4 * mebibyte;
const rangeBytes = 512 * 1024;
const digest = new Uint8Array(32);

/** A node with one table of `ranges` ranges; the key of a range is its number. Notes what is read in each snapshot. */
class FakeNode implements ComparedNode {
  readonly snapshots: number[] = [];
  readonly #ranges: number;

  constructor(ranges: number) {
    this.#ranges = ranges;
  }

  async prepare(): Promise<Uint8Array> {
    this.snapshots.push(0);
    return digest;
  }

  async writeMarker(): Promise<number> {
    return this.snapshots.length;
  }

  async pin(): Promise<number> {
    return this.snapshots.length;
  }

  async end(): Promise<void> {}

  async ask<K extends SnapshotCall>(_: string, call: K, request: SnapshotCalls[K]['request']) {
    const answers: { [C in SnapshotCall]?: (request: never) => unknown } = {
      overview: () => ({
        txId: this.snapshots.length,
        schemaDigest: digest,
        stateDigest: digest,
        tables: [{ name: 't', definitionDigest: digest }],
      }),
      ranges: ({ after, limits }: SnapshotCalls['ranges']['request']) => this.#cut(after, limits.answerBytes),
      measure: ({ ranges }: SnapshotCalls['measure']['request']) => ranges,
    };
    return answers[call]?.(request as never) as SnapshotCalls[K]['answer'];
  }

  #cut(after: Uint8Array, answerBytes: number) {
    const first = after.length === 0 ? 0 : Buffer.from(after).readUInt32LE();
    const count = Math.min(this.#ranges - first, Math.ceil(answerBytes / rangeBytes));
    this.snapshots.push((this.snapshots.pop() ?? 0) + count * rangeBytes);
    return Array.from({ length: count }, (_, i) => {
      const through = Buffer.alloc(first + i + 1 === this.#ranges ? 0 : 4);
      if (through.length > 0) {
        through.writeUInt32LE(first + i + 1);
      }
      return { after, through, rows: 1, sizeBytes: rangeBytes, digest, generatedDigest: new Uint8Array() };
    });
  }
}

const sizeBytes = 200 * mebibyte;

function largeReplica(upstream = new FakeNode(sizeBytes / rangeBytes)): FakeReplica {
  return Object.assign(new FakeReplica(), { localNode: new FakeNode(0), upstream, sizeBytes });
}

test('the scrub reads what is due in ten seconds at once, and no more than its rate in all', async () => {
  using node = new ScrubbedNode({ intervalMs: 1, bytesPerSecond });
  const upstream = new FakeNode(sizeBytes / rangeBytes);
  const scrubber = node.add(largeReplica(upstream));
  await node.time.pass(600_000, () => scrubber.status().rounds === 3);
  const secondsOfRounds = node.time.nowMs / 1000 / 3;
  assert.ok(secondsOfRounds >= 40, `a round of 50 s took ${secondsOfRounds} s`);
  assert.ok(secondsOfRounds <= 60, `a round of 50 s took ${secondsOfRounds} s`);
  const largest = Math.max(...upstream.snapshots);
  assert.equal(largest, 40 * mebibyte);
});

test('the rate limit holds for all replicas together, and small ones do not wait for the end of large ones', async () => {
  using node = new ScrubbedNode({ bytesPerSecond });
  const large = Array.from({ length: 3 }, () => node.add(largeReplica()));
  const small = node.add(new FakeReplica());
  await node.time.pass(600_000, () => large.every((scrubber) => scrubber.status().rounds > 0));
  assert.ok(node.time.nowMs >= 140_000, `600 MiB took ${node.time.nowMs} ms`);
  assert.ok(small.status().rounds >= 2);
  assert.equal(node.scheduler.roundMs, 150_000);
});
