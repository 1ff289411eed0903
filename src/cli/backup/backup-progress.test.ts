import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BackupStatus, DatabaseStatus } from '../../proto/interface.ts';
import { backupProgress } from './backup-progress.ts';

const shop = { ...DatabaseStatus.decode(new Uint8Array()), database: 'shop' };

/** The verdict of a node without a copy. Each answer is "NODE STATE TRANSACTION BACKUP", and `a` is the primary. */
function verdict(...answers: string[]): string | undefined {
  const nodes = { names: ['a', 'b', 'c'], primary: 'a', zones: [] };
  const others = answers.map((answer) => {
    const [nodeName = '', state = '', txId, backup = ''] = answer.split(' ');
    const backups = [{ ...BackupStatus.decode(new Uint8Array()), state: backup }];
    return { nodeName, databases: [{ ...shop, state, commitTxId: Number(txId), backups }] };
  });
  return backupProgress({ nodeName: 'x', databases: [{ ...shop, state: 'elsewhere', nodes }] }, others)[0]?.state;
}

test('a backup is complete only if its uploader has the last transaction', () => {
  assert.equal(verdict('a open 5 standby', 'b open 5 current'), 'complete');
  assert.equal(verdict('a open 5 standby', 'b open 4 current'), 'waiting');
  assert.equal(verdict('a open 5 standby', 'b open 5 retrying'), 'waiting');
  assert.equal(verdict('a idle 5 standby', 'b idle 5 standby'), 'complete');
});

test('without the primary, it takes a majority of the members to know the last transaction', () => {
  assert.equal(verdict('b open 4 current'), 'unknown');
  assert.equal(verdict('b open 4 current', 'former open 4 current'), 'unknown');
  assert.equal(verdict('b open 4 current', 'c open 4 standby'), 'complete');
});

/**
 * The verdict of the first member in a cluster without placement. Each answer is "TRANSACTION BACKUP", "TRANSACTION" without backups, or
 * "opening".
 */
function verdictOfMember(...answers: string[]): string | undefined {
  const [asked, ...others] = answers.map((answer, i) => {
    const [txId, backup] = answer.split(' ');
    const backups = backup === undefined ? [] : [{ ...BackupStatus.decode(new Uint8Array()), state: backup }];
    const copy = answer === 'opening' ? { state: answer } : { state: 'open', appliedTxId: Number(txId), backups };
    return { nodeName: `node ${i}`, databases: [{ ...shop, inGroup: true, ...copy }] };
  });
  return backupProgress(asked ?? assert.fail('no answer'), others)[0]?.state;
}

test('a member without settings for backups does not make the backup of the others complete', () => {
  assert.equal(verdictOfMember('5 standby', '5 uploading', '5'), 'waiting');
  assert.equal(verdictOfMember('5 standby', '5'), 'waiting');
  assert.equal(verdictOfMember('5', '5 standby', '4 current'), 'waiting');
  assert.equal(verdictOfMember('5', '5 standby', '5 current'), 'complete');
  assert.equal(verdictOfMember('5', '5', '5'), 'complete');
});

test('a copy that is not open says nothing about transactions or backups', () => {
  assert.equal(verdictOfMember('5', 'opening', '5'), 'unknown');
  assert.equal(verdictOfMember('opening', '9 standby', '4 current'), 'waiting');
  assert.equal(verdictOfMember('opening', '9 standby', '9 current'), 'complete');
});
