import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Decision } from '../../cluster/interface.ts';
import { latestDecisions } from './failover-commands.ts';

const made = (term: number) => ({ term }) as Decision;
const refused = (atMs: number) => ({ atMs, refusal: { rule: 'answers', message: '' } }) as Decision;

test('a refused attempt does not hide the failover before it', () => {
  const failover = made(5);
  const before = made(2);
  const later = refused(1);
  const latest = refused(2);
  assert.deepEqual(latestDecisions([latest, later, failover, before]), [failover, latest]);
  assert.deepEqual(latestDecisions([failover, later, before]), [failover]);
  assert.deepEqual(latestDecisions([latest, later]), [latest]);
  assert.deepEqual(latestDecisions([]), []);
});
