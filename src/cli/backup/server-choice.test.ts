import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { BackupWithTerm } from '../../node/interface.ts';
import { chooseServer, withoutReplicas } from './server-choice.ts';

/** A backup with transactions between two times. */
function backup(
  database: string,
  serverId: string,
  [fromMs, toMs]: readonly [number, number],
  latestTerm = 1,
): BackupWithTerm {
  const restorable = [{ fromMs, toMs, firstTxId: 1, lastTxId: 2 }];
  return { database, databaseId: serverId, serverId, sizeBytes: 1, restorable, latestTerm };
}

test('the databases of a server are not combined with the users of another one', () => {
  const backups = [
    backup('crm', 'production', [10, 90]),
    backup('shop', 'production', [10, 20]),
    backup('shop', 'staging', [30, 40]),
    backup('systemdb', 'production', [10, 20]),
    backup('systemdb', 'staging', [30, 50]),
  ];
  const hint = /--database-id staging .*--database-id production /;
  assert.throws(() => chooseServer(backups, ''), { code: 'INVALID_ARGUMENT', hint });
  assert.throws(() => chooseServer(backups, 'other'), { code: 'BACKUP_NOT_FOUND', hint });
  assert.deepEqual(chooseServer(backups, 'production').databases, ['crm', 'shop', 'systemdb']);
  assert.deepEqual(chooseServer(backups, 'staging').databases, ['shop', 'systemdb']);
  // They were not used at the same time, but one has a database that the other lacks.
  const idle = [backup('crm', 'production', [10, 20]), ...backups.slice(1)];
  assert.throws(() => chooseServer(idle, ''), { code: 'INVALID_ARGUMENT' });
});

test('a server that was restored before is restored without a question, also from backups of earlier versions', () => {
  for (const [lost, restored] of [
    ['lost', 'restored'],
    ['', ''],
  ] as const) {
    const backups = [
      backup('shop', lost, [10, 20]),
      backup('shop', restored, [30, 40]),
      backup('systemdb', 'lost', [10, 20]),
      backup('systemdb', 'restored', [30, 40]),
    ];
    assert.deepEqual(chooseServer(backups, ''), { serverId: 'restored', databases: ['shop', 'systemdb'], deleted: [] });
  }
  const withoutUsers = [backup('shop', '', [10, 20])];
  assert.deepEqual(chooseServer(withoutUsers, ''), { serverId: '', databases: ['shop'], deleted: [] });
});

test('the users that nodes had before they joined a group are not taken for a server', () => {
  for (const owner of ['group', '']) {
    const backups = [
      backup('shop', owner, [40, 90], 21),
      backup('systemdb', 'at the same time', [10, 15]),
      backup('systemdb', 'group', [11, 20], 4),
      backup('systemdb', 'later', [30, 31]),
    ];
    assert.deepEqual(chooseServer(backups, ''), { serverId: 'group', databases: ['shop', 'systemdb'], deleted: [] });
    const withOwnData = [...backups, backup('crm', owner && 'at the same time', [12, 50])];
    const overlapping = withOwnData.filter(({ serverId }) => serverId !== 'later');
    assert.throws(() => chooseServer(overlapping, ''), { code: 'INVALID_ARGUMENT' });
  }
});

test('a name is left out if its last database was deleted until the time that is restored', () => {
  const backups = [
    { ...backup('erased', 'one', [10, 20]), deletedAtMs: 30 },
    { ...backup('reused', 'one', [10, 20]), deletedAtMs: 30 },
    backup('reused', 'one', [40, 50]),
    backup('systemdb', 'one', [10, 50]),
  ];
  const deletedAt = (atMs?: number) => chooseServer(backups, '', atMs).deleted;
  assert.deepEqual([deletedAt(25), deletedAt(35), deletedAt()], [[], ['erased', 'reused'], ['erased']]);
  assert.deepEqual(chooseServer(backups, '').databases, ['reused', 'systemdb']);
});

test('the replicas of a server are left out, but not those of a whole follower', () => {
  const replica = (database: string): BackupWithTerm => ({ ...backup(database, 'edge', [10, 20]), isOfReplica: true });
  assert.deepEqual(withoutReplicas([backup('systemdb', 'edge', [10, 20]), replica('shop')]).replicas, ['shop']);
  assert.deepEqual(withoutReplicas([replica('systemdb'), replica('shop')]).replicas, []);
});
