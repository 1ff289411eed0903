import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig, GroupState } from '../../../cluster/interface.ts';
import type { Upstream } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { GroupMember } from '../../../proto/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { emptyGroupConfig } from '../../basics/group-config/group-changes.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { LeftBehindWrites } from './left-behind-writes.ts';

test('a removed node waits for the survivor however long that is off, also if it returns at another address', async () => {
  const real = createNodeRuntime();
  let nowMs = 0;
  const sleep = async (delayMs: number) => {
    nowMs += delayMs;
  };
  const runtime = { ...real, clock: { ...real.clock, monotonicMs: () => nowMs }, timers: { ...real.timers, sleep } };
  const config = (): GroupConfig => {
    const host = nowMs < 3_600_000 ? 'old' : 'new';
    return {
      ...emptyGroupConfig('shop'),
      members: [{ ...GroupMember.decode(new Uint8Array()), nodeId: 'survivor', host }],
    };
  };
  const saveDivergence = async ({ host }: Upstream) => {
    if (host === 'old') {
      throw new QuorateError('UNAVAILABLE', 'no connection');
    }
    return { transactions: 2, file: 'saved.jsonl' };
  };
  const events: string[] = [];
  using writes = new LeftBehindWrites({
    identity: { nodeId: 'removed', nodeName: 'removed' },
    map: { group: () => ({ config: config() }) as GroupState },
    peers: { upstream: ({ host }) => ({ host }) as Upstream },
    history: { record: ({ detail }) => void events.push(detail) },
    runtime,
  });
  await writes.save({ name: 'shop', saveDivergence } as ManagedDatabase, config());
  assert.deepEqual(events, ['saved.jsonl']);
});
