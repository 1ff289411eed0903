/** Requests without a token neither name a database nor confirm that one exists. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { ServerFixture } from '../server-process.ts';
import { eventually } from '../until.ts';

test('probes tell about a database only with a token for it, or if the operator has listed it', async (t) => {
  const fixture = new ServerFixture(t);
  const backups = path.join(fixture.root, 'backups');
  const server = await fixture.start('server', '--probe-databases=shop', `--backup-to=${pathToFileURL(backups)}`);
  const client = await server.client();
  // A file in the place of its folder makes the backup of this database fall behind.
  await eventually(
    async () => (await fetch(`${server.httpUrl}/backup?lag=0ms`)).status,
    (status) => status === 200,
  );
  writeFileSync(path.join(backups, 'acme'), '');
  for (const database of ['acme', 'shop']) {
    await client.createDatabase({ database, role: '', replication: undefined });
  }
  await server.execute('acme', 'CREATE TABLE note (text)');
  const tokenFor = async (database: string) =>
    (await client.users.createToken({ user: '', scope: [{ database, permission: 'read' }], ttlMs: 0 })).token;
  const ask = async (route: string, token?: string) => {
    const answer = await fetch(server.httpUrl + route, { headers: token ? { authorization: `Bearer ${token}` } : {} });
    return `${answer.status} ${await answer.text()}`;
  };
  const ofAcme = await tokenFor('acme');
  const ofShop = await tokenFor('shop');

  const checks = ['primary', 'replica', 'read-only', 'sync'].map((check) => `/${check}?database=NAME`);
  const others = ['/NAME/v2', '/NAME/v3', '/NAME/health', '/NAME/dump', '/v1/cluster/NAME', '/v1/changes/NAME'];
  for (const route of [...checks, ...others]) {
    for (const token of [undefined, 'invalid', ofShop]) {
      const answerFor = async (name: string) =>
        (await ask(route.replace('NAME', name), token)).replaceAll(name, 'NAME');
      assert.equal(await answerFor('acme'), await answerFor('absent'), route);
    }
  }
  assert.match(await ask('/primary?database=acme'), /^401 .*--probe-databases/);
  assert.match(await ask('/primary?database=acme', ofAcme), /^200 /);
  assert.match(await ask('/primary?database=shop'), /^200 /);
  assert.match(await ask('/primary'), /^200 /);

  await eventually(
    () => ask('/backup?lag=0ms', ofAcme),
    (answer) => /^503 .*acme/.test(answer),
  );
  for (const token of [undefined, 'invalid', ofShop]) {
    assert.match(await ask('/backup?lag=0ms', token), /^503 (?!.*acme)/);
  }
});
