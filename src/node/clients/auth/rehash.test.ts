import assert from 'node:assert/strict';
import { scryptSync } from 'node:crypto';
import path from 'node:path';
import { test } from 'node:test';
import { primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { until } from '../../../../test/until.ts';
import { parseOptions, securityOptions } from '../../../config/interface.ts';
import { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { needsRehash, PasswordCache } from './passwords.ts';
import { Security } from './security.ts';

const password = 'correct horse';

/** A hash in the format that all released versions read. */
function hashOf(p: number, salt = 'c2FsdA=='): string {
  const key = scryptSync(password, Buffer.from(salt, 'base64'), 32, { N: 2 ** 15, r: 8, p, maxmem: 2 ** 28 });
  return ['scrypt', 15, 8, p, salt, key.toString('base64')].join('$');
}

const oldHash = hashOf(1);

async function nodeWithOldHash() {
  const resources = new AsyncDisposableStack();
  const folder = resources.use(new TestFolder());
  const database = resources.use(await Database.create(folder.context('systemdb'), primarySettings));
  const directory = path.dirname(database.filePath);
  const time = { elapsedMs: 0 };
  const runtime = { ...createNodeRuntime(), clock: { nowMs: Date.now, monotonicMs: () => time.elapsedMs } };
  const security = resources.use(
    Security.open({
      runtime,
      node: { nodeId: 'one', nodeName: 'one' },
      limits: parseOptions(securityOptions, { files: runtime.files }).values,
      keyPath: path.join(directory, 'keys'),
      auditPath: path.join(directory, 'audit'),
      adminPasswordPath: path.join(directory, 'admin-password'),
      localDeletionsPath: path.join(directory, 'ended-grants.json'),
      systemDatabase: () => database,
      isCatchingUp: () => false,
      history: { record() {} },
    }),
  );
  await security.users.upgradeTables();
  await database.writer.transact([
    { sql: "INSERT INTO users VALUES ('ann', ?, 1, 1, 'one', 1)", parameters: [oldHash] },
  ]);
  const user = () => security.users.require('ann');
  return { security, database, time, user, [Symbol.asyncDispose]: () => resources.disposeAsync() };
}

test('a login replaces an old hash with one that earlier versions can verify, and tokens stay valid', async () => {
  await using node = await nodeWithOldHash();
  await assert.rejects(node.security.logIn('ann', 'wrong', '127.0.0.1'), { code: 'UNAUTHENTICATED' });
  const { token } = await node.security.logIn('ann', password, '127.0.0.1');
  await until('the hash is replaced', () => node.user().passwordHash !== oldHash);
  const { passwordHash } = node.user();
  assert.equal(passwordHash, hashOf(3, passwordHash.split('$')[4]));
  assert.equal(node.security.authenticator.authenticate(`Bearer ${token}`).user, 'ann');
});

test('a rehash does not undo a concurrent password change', async () => {
  await using node = await nodeWithOldHash();
  const verified = node.user();
  await node.security.users.setPassword('ann', 'a new password');
  const changed = node.user();
  await node.security.users.rehashPassword(verified, password);
  assert.deepEqual(node.user(), changed);
});

test('logins succeed while a rehash waits and after it fails, and it is retried after a pause', async (t) => {
  await using node = await nodeWithOldHash();
  const write = Promise.withResolvers<never>();
  const transact = t.mock.method(node.database.writer, 'transact', () => write.promise);
  const hash = t.mock.method(PasswordCache.prototype, 'hash');
  const logIn = () => node.security.logIn('ann', password, '127.0.0.1');
  await logIn();
  await until('the write has started', () => transact.mock.callCount() === 1);
  await logIn();
  write.reject(new QuorateError('QUORUM_UNAVAILABLE', 'no quorum'));
  await logIn();
  assert.equal(hash.mock.callCount(), 1);
  transact.mock.restore();
  node.time.elapsedMs += 60_000;
  await logIn();
  await until('the hash is replaced', () => node.user().passwordHash !== oldHash);
});

test('a replica accepts an old hash and computes no new one', async (t) => {
  await using node = await nodeWithOldHash();
  const settings = { ...node.database.settings, role: 'replica' };
  Object.defineProperty(node.database, 'settings', { value: settings });
  const hash = t.mock.method(PasswordCache.prototype, 'hash');
  await node.security.logIn('ann', password, '127.0.0.1');
  assert.equal(hash.mock.callCount(), 0);
});

test('a rehash never lowers a cost parameter', () => {
  const costs = ['15$8$1', '10$8$1', '15$8$3', '17$8$1', '15$16$1', '14$8$5'];
  assert.deepEqual(
    costs.filter((cost) => needsRehash(['scrypt', cost, '', ''].join('$'))),
    ['15$8$1', '10$8$1'],
  );
  assert.equal(needsRehash(''), false);
});
