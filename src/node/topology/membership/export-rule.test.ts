import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig } from '../../../cluster/interface.ts';
import { checkExport, checkMemberId, type ExportRequest } from './export-rule.ts';

const promisedTerm = 7;

function request(
  role: 'primary' | 'replica',
  isLeading: boolean,
  replicaId: string,
  promisedTo?: string,
  termOfLog = promisedTerm - 1,
): ExportRequest {
  const config = {
    database: 'db',
    members: ['anna', 'bert', 'cleo'].map((nodeId) => ({ nodeId })),
  } as unknown as GroupConfig;
  const database = {
    name: 'db',
    settings: { role },
    leadership: { promisedTo, promisedTerm },
    positions: () => ({ term: termOfLog }),
  };
  return { database: database as unknown as ExportRequest['database'], membership: { config, isLeading }, replicaId };
}

const refused = { code: 'LEASE_LOST' };

test('a primary serves everybody while it leads, and nobody when its lease has ended', () => {
  checkExport(request('primary', true, 'bert/db'));
  checkExport(request('primary', true, 'stranger/db'));
  assert.throws(() => checkExport(request('primary', false, 'bert/db')), refused);
  assert.throws(() => checkExport(request('primary', false, 'stranger/db')), refused);
});

test('of the members a replica serves only the candidate to whom it has promised a term', () => {
  assert.throws(() => checkExport(request('replica', false, 'bert/db')), refused);
  assert.throws(() => checkExport(request('replica', false, 'bert/db', 'cleo')), refused);
  checkExport(request('replica', false, 'bert/db', 'bert'));
  checkExport(request('replica', false, 'stranger/db', 'cleo'));
});

test('a replica no longer serves a candidate once its term or a later one has started', () => {
  assert.throws(() => checkExport(request('replica', false, 'bert/db', 'bert', promisedTerm)), refused);
  assert.throws(() => checkExport(request('replica', false, 'bert/db', 'bert', promisedTerm + 1)), refused);
});

test('nobody but a node of the cluster is taken for a member', () => {
  const { config } = request('primary', true, '').membership;
  const user = { name: 'ada', isNode: false, mayReplace: () => true };
  assert.throws(() => checkMemberId(config, 'bert/db', user), { code: 'PERMISSION_DENIED' });
  checkMemberId(config, 'bert/db', { ...user, isNode: true });
  checkMemberId(config, 'stranger/db', user);
  checkMemberId(undefined, 'bert/db', user);
  checkMemberId(config, 'bert/all-shops', user);
});
