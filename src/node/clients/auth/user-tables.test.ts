import assert from 'node:assert/strict';
import { test } from 'node:test';
import { primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { Database } from '../../../database/interface.ts';
import { invalidateAllTokensStatements, systemTables } from './user-administration.ts';
import { readingSinceMs, type StoredUser, UserDirectory } from './user-directory.ts';

test('users that are restored from a backup keep their passwords, but no token of that time is valid', async () => {
  using folder = new TestFolder();
  await using database = await Database.create(folder.context('systemdb'), primarySettings);
  await database.writer.transact(systemTables.steps.flat());
  await database.writer.transact([
    { sql: "INSERT INTO users VALUES ('ann', 'hash', 1, 1, 'one', 1), ('bob', 'hash', 0, 1, 'two', 1)" },
    { sql: "INSERT INTO revoked_tokens VALUES ('token', 1)" },
    { sql: "INSERT INTO token_keys VALUES ('key', 'AAAA', 'node', 1, NULL)" },
  ]);
  await database.writer.transact(invalidateAllTokensStatements);
  const { users, keys, revokedTokens } = new UserDirectory(() => database).current();
  const generations = [...users.values()].map(({ tokenGeneration }) => tokenGeneration);
  assert.deepEqual(
    [...users.values()].map(({ passwordHash }) => passwordHash),
    ['hash', 'hash'],
  );
  assert.equal(new Set(['one', 'two', ...generations]).size, 4);
  assert.deepEqual([keys.size, revokedTokens.size], [0, 0]);
});

test('a grant whose time an earlier version has not recorded counts from the creation of its user', async () => {
  using folder = new TestFolder();
  await using database = await Database.create(folder.context('systemdb'), primarySettings);
  const [first = [], ...later] = systemTables.steps;
  await database.writer.transact([
    ...first,
    { sql: "INSERT INTO users VALUES ('ann', 'hash', 0, 1, 'one', 1000)" },
    { sql: "INSERT INTO permissions VALUES ('ann', 'shop', 'write')" },
  ]);
  const directory = new UserDirectory(() => database);
  const startMs = () => readingSinceMs(directory.current().users.get('ann') as StoredUser, 'shop');
  assert.equal(startMs(), 1000);
  await database.writer.transact(later.flat());
  assert.equal(startMs(), 1000);
});
