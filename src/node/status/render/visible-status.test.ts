import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BackupStatus, DatabaseStatus, ReplicatorStatus, SnapshotProgress } from '../../../proto/interface.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { visibleStatus } from './visible-status.ts';

const empty = new Uint8Array();
const place = 's3://secret-bucket';

test('only super-admins see where backups are', () => {
  const snapshot = { ...SnapshotProgress.decode(empty), source: place };
  const status = {
    ...DatabaseStatus.decode(empty),
    backups: [{ ...BackupStatus.decode(empty), target: place }],
    replicator: { ...ReplicatorStatus.decode(empty), snapshot },
  };
  const node = { status: () => ({ databases: [status] }) } as unknown as Node;
  const shownTo = (isSysadmin: boolean) =>
    JSON.stringify(visibleStatus(node, { isSysadmin, may: () => true } as unknown as Identity));
  assert.equal(shownTo(true).split(place).length, 3);
  assert.equal(shownTo(false).includes(place), false);
});
