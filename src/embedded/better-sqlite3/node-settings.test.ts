import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { readLibrarySettings, readNodeSettings } from './node-settings.ts';

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-settings-'));
after(() => rmSync(folder, { recursive: true }));

function read(settings: object) {
  const file = path.join(folder, 'app.db-quorate.json');
  writeFileSync(file, JSON.stringify(settings));
  return readNodeSettings(folder, file, 5_000);
}

const login = { 'replication-primary-username': 'admin', 'replication-primary-password': 'secret' };
const replica = { ...login, 'replication-primary-host': '127.0.0.1' };

test('the settings of a replica without the host make no second primary', () => {
  for (const settings of [login, { 'replication-enabled': true }, { 'replication-primary-database': 'shop' }]) {
    assert.throws(() => read(settings), { code: 'INVALID_ARGUMENT', message: /replication-primary-host is missing/ });
  }
  assert.equal(read(replica).upstream?.host, '127.0.0.1');
  assert.equal(read({ ...login, 'replication-enabled': false }).upstream, undefined);
});

for (const [variable, value] of Object.entries({
  QUORATE_REPLICATION_ENABLED: 'true',
  QUORATE_REPLICATION_PRIMARY_PASSWORD: 'secret',
  QUORATE_REPLICATION_DELAY: '1h',
  QUORATE_REPLICATION_SYNC_LEVEL: 'sync',
  QUORATE_BACKUP_RETENTION: '7d',
  QUORATE_BUCKET_ACKS: 'bucket',
  QUORATE_COORDINATOR: 'etcd',
  QUORATE_ETCD_ENDPOINTS: 'http://127.0.0.1:2379',
})) {
  test(`application files and the library refuse ${variable} instead of opening a primary of their own`, (t) => {
    process.env[variable] = value;
    t.after(() => delete process.env[variable]);
    const refusal = { code: 'INVALID_ARGUMENT', message: new RegExp(`^${variable} has no effect`) };
    assert.throws(() => read({}), refusal);
    assert.throws(() => readLibrarySettings({ directory: folder }), refusal);
  });
}

test('a replica refuses the settings that it would ignore', () => {
  for (const ignored of [{ 'replication-enabled': false }, { 'replication-delay': '1h' }]) {
    assert.throws(() => read({ ...replica, ...ignored }), { code: 'INVALID_ARGUMENT', message: /has no effect/ });
  }
});

test('settings without the effect that they seem to have cause a warning', () => {
  assert.deepEqual(read({ ...replica, 'backup-to': 'file:///backups', 'backup-retention': '7d' }).warnings, []);
  assert.match(read({ 'query-timeout': '30.000ms' }).warnings.join(), /the dot is a decimal point/);
});

test('the settings of a backup or a bucket need their place, which an argument can give', (t) => {
  assert.throws(() => read({ 'backup-retention': '7d' }), /has no effect without backup-to/);
  assert.throws(() => read({ 'backup-to': 'file:///backups', 'bucket-lease': '3s' }), /without the coordinator bucket/);
  read({ 'backup-retention': '7d', 'backup-to': 'none', 'bucket-must-exist': false });
  Object.assign(process.env, { QUORATE_BACKUP_RETENTION: '7d', QUORATE_BUCKET_LEASE: '3s' });
  t.after(() => {
    delete process.env['QUORATE_BACKUP_RETENTION'];
    delete process.env['QUORATE_BUCKET_LEASE'];
  });
  const { host } = readLibrarySettings({ directory: folder, backup: { to: 'file:///backups' }, coordinator: 'bucket' });
  assert.equal(host.bucket?.bucketLeaseMs, 3_000);
});
