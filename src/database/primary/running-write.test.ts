import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../../errors/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { RunningWrite } from './running-write.ts';

test('a statement that was stopped stays stopped if the capture ignores the error, and the next one runs', () => {
  const positions = new SharedPositions();
  const running = new RunningWrite(positions, createNodeRuntime().clock, 0);
  const progress = () => running.onProgress({ rows: 64, bytes: 100 });
  let errors = 0;
  const statement = () => {
    positions.stopRequest(7);
    for (const _ of ['first way', 'second way']) {
      try {
        progress();
      } catch (error) {
        errors += error instanceof QuorateError ? 1 : 0;
      }
    }
  };
  assert.throws(() => running.run(7, statement), { code: 'QUERY_STOPPED' });
  assert.equal(errors, 2);
  progress();
  running.run(8, progress);
});
