import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeFileSystem } from '../runtime/interface.ts';
import { refuseDatabaseVariables, refuseIgnoredServerSettings } from './ignored-settings.ts';
import { parseOptions } from './parse-options.ts';
import { serverOptions } from './server-options.ts';

function check(flags: Record<string, unknown>, env: Record<string, string> = {}): void {
  const sources = { flags: new Map(Object.entries(flags)), env, files: nodeFileSystem };
  refuseIgnoredServerSettings(parseOptions(serverOptions, sources));
}

const refusal = (message: RegExp): object => ({ code: 'INVALID_ARGUMENT', message });

test('a server with settings of a replica must say whether it replicates', () => {
  for (const [flag, value] of Object.entries({
    'replication-primary-host': '127.0.0.1',
    'replication-master-port': '3323',
    'replication-primary-username': 'admin',
    'replication-include': 'shop',
  })) {
    assert.throws(() => check({ [flag]: value }), refusal(new RegExp(`^--${flag} .* without --replication-enabled`)));
    check({ [flag]: value, 'replication-enabled': 'true' });
    check({ [flag]: value, 'replication-enabled': 'false' });
  }
  const env = { QUORATE_REPLICATION_PRIMARY_HOST: '127.0.0.1' };
  assert.throws(() => check({}, env), refusal(/^QUORATE_REPLICATION_PRIMARY_HOST has no effect/));
});

test('a server refuses the settings of a coordinator that it does not use', () => {
  const etcd = { 'etcd-endpoints': 'http://127.0.0.1:2379' };
  const local = { 'coordinator-dir': '/tmp/coordinator' };
  for (const flags of [etcd, { ...etcd, coordinator: 'local' }, { ...etcd, coordinator: 'bucket' }]) {
    assert.throws(() => check(flags), refusal(/without --coordinator etcd/));
  }
  for (const flags of [local, { ...local, coordinator: 'etcd' }]) {
    assert.throws(() => check(flags), refusal(/without --coordinator local/));
  }
  check({ ...etcd, coordinator: 'etcd' });
  check({ ...local, coordinator: 'local' });
  check({ ...etcd, coordinator: 'none' });
});

test('a server refuses the variables of one database, which would suggest a delay or acknowledgements', () => {
  for (const [name, value] of Object.entries({
    QUORATE_REPLICATION_DELAY: '1h',
    QUORATE_REPLICATION_SNAPSHOT_SCHEDULE: 'every 15m',
    QUORATE_REPLICATION_SYNC_ENABLED: 'true',
    QUORATE_REPLICATION_SYNC_LEVEL: 'quorum',
  })) {
    const sources = { env: { [name]: value }, files: nodeFileSystem };
    assert.throws(() => refuseDatabaseVariables(sources), refusal(new RegExp(`^${name} has no effect`)));
  }
  refuseDatabaseVariables({ env: { QUORATE_REPLICATION_ENABLED: 'true' }, files: nodeFileSystem });
});

test('a server with settings of backups or of a bucket must say where they go', () => {
  for (const flags of [{ 'backup-retention': '7d' }, { 'backup-key-file': '/key' }]) {
    assert.throws(() => check(flags), refusal(/without backup-to/));
    check({ ...flags, 'backup-to': 'none' });
  }
  check({ 'backup-key-file': '/key', 'seed-from': 'file:///backups' });
  assert.throws(() => check({ 'backup-interval': '1s', 'seed-from': 'file:///backups' }), refusal(/without backup-to/));
  const bucket = { 'backup-to': 'file:///backups', 'bucket-acks': 'bucket' };
  assert.throws(() => check(bucket), refusal(/without the coordinator bucket/));
  check({ ...bucket, coordinator: 'bucket' });
  check({ ...bucket, coordinator: 'none' });
  check({}, { QUORATE_BUCKET_MUST_EXIST: 'false' });
});
