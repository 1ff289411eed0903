import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { readNodeSettings } from './node-settings.ts';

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

test('a primary may have the password of its replicas in a variable, and gets a warning', (t) => {
  process.env['QUORATE_REPLICATION_PRIMARY_PASSWORD'] = 'secret';
  t.after(() => delete process.env['QUORATE_REPLICATION_PRIMARY_PASSWORD']);
  const { upstream, warnings } = read({});
  assert.equal(upstream, undefined);
  assert.match(warnings.join(), /^QUORATE_REPLICATION_PRIMARY_PASSWORD: .* no effect/);
});

test('settings without the effect that they seem to have cause a warning', () => {
  assert.deepEqual(read({ ...replica, 'backup-to': 'file:///backups', 'backup-retention': '7d' }).warnings, []);
  assert.match(read({ 'backup-retention': '7d' }).warnings.join(), /no effect.* set backup-to/);
  assert.match(read({ ...replica, 'replication-enabled': false }).warnings.join(), /the file is a replica/);
  assert.match(read({ 'query-timeout': '1M' }).warnings.join(), /minutes, not months/);
});
