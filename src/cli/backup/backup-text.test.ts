import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DatabaseStatus } from '../../proto/interface.ts';
import { backupErrorsText } from './backup-text.ts';

test('an error from which the uploads have recovered does not look like a present one', () => {
  const lastError = { code: 'BACKUP_UNAVAILABLE', message: 'no answer', hint: 'Check it.', atMs: Date.UTC(2026, 0, 2) };
  const textIn = (state: string) =>
    backupErrorsText([DatabaseStatus.fromJSON({ database: 'shop', backups: [{ state, lastError }] })]);
  assert.equal(textIn('retrying'), 'shop: no answer (BACKUP_UNAVAILABLE)\n  hint: Check it.\n');
  assert.match(textIn('current'), /Check it\.\n {2}this happened at 2026-01-02.*in the backup now\n$/);
});
