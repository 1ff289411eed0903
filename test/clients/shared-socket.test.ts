/** What works over HTTP also works on the one WebSocket that all requests of an application share. */
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { type TestContext, test } from 'node:test';
import { type Client, createClient } from '@libsql/client';
import { LibsqlDialect } from '@libsql/kysely-libsql';
import { Kysely, sql } from 'kysely';
import { Sequelize } from 'sequelize';
import { createDatabase, HranaServer, loginToken, startHranaServer } from '../hrana-server.ts';
import { ServerFixture } from '../server-process.ts';

const hrana = await startHranaServer();

async function open(t: TestContext, name: string, server: HranaServer = hrana): Promise<Client> {
  const client = createClient({ url: server.url('ws', await createDatabase(server, name)), authToken: server.token });
  t.after(() => client.close());
  await client.execute('CREATE TABLE line (item)');
  return client;
}

const insert = (item: unknown) => ({ sql: 'INSERT INTO line VALUES (?)', args: [item as number] });
const count = async (client: Client) => (await client.execute('SELECT count(*) FROM line')).rows[0]?.[0];

test('transactions beyond the streams of a connection wait for their turn', async (t) => {
  const client = await open(t, 'many');
  const store = async (_: unknown, item: number) => {
    const transaction = await client.transaction('write');
    await transaction.execute(insert(item));
    await transaction.commit();
  };
  await Promise.all(Array.from({ length: 1_500 }, store));
  assert.equal(await count(client), 1_500);
});

test('a stream that gets no turn fails with the limit, and runs nothing later', async (t) => {
  const small = await startHranaServer('--hrana-max-connection-streams=1', '--hrana-write-wait=100ms');
  const client = await open(t, 'leaked', small);
  const forgotten = await client.transaction('read');
  const late = await client.transaction('write');
  await assert.rejects(late.execute(insert(1)), /hrana-max-connection-streams/);
  forgotten.close();
  await assert.rejects(late.execute(insert(2)));
  late.close();
  assert.equal(await count(client), 0);
});

test('a value that is too large fails alone, and names the limit', async (t) => {
  const client = await open(t, 'large');
  const other = await client.transaction('write');
  await other.execute(insert('small'));
  const limit = /hrana-max-request-bytes/;
  await assert.rejects(client.execute(insert(Buffer.alloc(13 << 20))), limit);
  await other.execute(insert('between'));
  await assert.rejects(client.batch([insert('before'), insert('€'.repeat(6 << 20))], 'write'), limit);
  await other.commit();
  assert.equal(await count(client), 2);
});

test('the recommended URL of each client outlasts a restart of the server', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server');
  const restarted = new HranaServer(server, await loginToken(server));
  const client = createClient({ url: restarted.url('ws'), authToken: restarted.token });
  const kysely = new Kysely({ dialect: new LibsqlDialect({ url: restarted.url('ws'), authToken: restarted.token }) });
  const sequelize = new Sequelize({
    dialect: 'sqlite',
    dialectModule: createRequire(import.meta.url)('@libsql/sqlite3'),
    storage: `${restarted.url('http')}?authToken=${restarted.token}`,
    logging: false,
  });
  t.after(() => Promise.all([client.close(), kysely.destroy(), sequelize.close()]));
  const query = () =>
    Promise.all([client.execute('SELECT 1'), sql`SELECT 1`.execute(kysely), sequelize.query('SELECT 1')]);
  await query();
  await server.stop();
  await fixture.start('server', `--http-port=${server.ready.http.port}`);
  await query();
});
