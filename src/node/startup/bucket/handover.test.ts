import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../../../errors/interface.ts';
import { createNodeRuntime, nullLogger } from '../../../runtime/interface.ts';
import { handOverAndStay } from './handover.ts';

test('a handover that fails resumes only the writes that it has paused itself', async () => {
  const resumed: string[] = [];
  const membership = { term: {}, primary: { isSelf: true } };
  const context = {
    runtime: createNodeRuntime(nullLogger),
    memberships: new Map(['changing', 'steady'].map((name) => [name, membership])),
    databases: { find: () => ({ openDatabase: { positions: () => ({ tip: 7, commit: 7 }) } }) },
    local: (name: string) => ({
      pauseWrites: async () =>
        name === 'steady' ? 7 : Promise.reject(new QuorateError('OVERLOADED', 'writes are already paused')),
      uploadLog: () => Promise.reject(new QuorateError('BACKUP_UNAVAILABLE', 'the bucket does not answer')),
      resumeWrites: async () => void resumed.push(name),
    }),
  };
  const onWithdrawn = () => assert.fail('the node has given up its roles');
  await assert.rejects(handOverAndStay(context as never, onWithdrawn), { code: 'BACKUP_UNAVAILABLE' });
  assert.deepEqual(resumed, ['steady']);
});
