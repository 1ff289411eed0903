import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplicatedPair } from './testing/replicated-pair.ts';

test('replicas compute soundex() in a schema, which is refused while one of them lacks the function', () => {
  const replicas = [{ replicaName: 'old', latestOperation: 12 }];
  using pair = new ReplicatedPair({ readers: () => replicas });
  const create = 'CREATE TABLE person (name, sound AS (soundex(name)) STORED)';
  assert.throws(() => pair.run(create), { code: 'UNSUPPORTED_STATEMENT', message: /^soundex.*: old$/ });
  replicas.pop();
  pair.run(create, "INSERT INTO person VALUES ('Robert')");
  assert.equal(JSON.stringify(pair.queryReplica('SELECT sound FROM person')), '[{"sound":"R163"}]');
  pair.assertEqual();
});
