/**
 * Notes with Hono and Kysely. This starts two instances with one folder, and one that has a replica and sends its writes to them:
 *   export ADMIN_PASSWORD=$(openssl rand -hex 16) REPLICA_PASSWORD=$(openssl rand -hex 16)
 *   node notes.ts &
 *   PORT=3002 node notes.ts &
 *   echo $ADMIN_PASSWORD | npx --no quorate login admin
 *   echo $REPLICA_PASSWORD | npx --no quorate user create replica --grant admin:notes
 *   ADMIN_PASSWORD= PORT=3001 DIRECTORY=./replica PRIMARY_PORT=3322 node notes.ts
 */
import process from 'node:process';
import { serve } from '@hono/node-server';
import { LibsqlDialect } from '@libsql/kysely-libsql';
import { Hono } from 'hono';
import { type Generated, Kysely } from 'kysely';
import { Quorate } from 'quorate';
import { libsqlClient } from 'quorate/libsql';

interface Schema {
  note: { id: Generated<number>; text: string };
}

const { PORT = '3000', DIRECTORY = './notes', NODE_PORT = '3322', PRIMARY_PORT } = process.env;
const { ADMIN_PASSWORD, REPLICA_PASSWORD = '' } = process.env;
const isPrimary = PRIMARY_PORT === undefined;

const quorate = await Quorate.open({
  directory: DIRECTORY,
  ...(isPrimary && { listen: { port: Number(NODE_PORT) }, adminPassword: ADMIN_PASSWORD }),
});
const database = isPrimary
  ? await quorate.openOrCreate('notes')
  : await quorate.replica('notes', {
      host: '127.0.0.1',
      port: Number(PRIMARY_PORT),
      username: 'replica',
      password: REPLICA_PASSWORD,
      forwardWrites: true,
    });
const db = new Kysely<Schema>({ dialect: new LibsqlDialect({ client: libsqlClient(database) }) });

await db.schema
  .createTable('note')
  .ifNotExists()
  .addColumn('id', 'integer', (column) => column.primaryKey())
  .addColumn('text', 'text', (column) => column.notNull())
  .execute();

const app = new Hono();
const latest = () => db.selectFrom('note').selectAll().orderBy('id', 'desc').limit(50).execute();

app.get('/', async (context) => context.json(await latest()));
app.post('/', async (context) => {
  await db
    .insertInto('note')
    .values({ text: await context.req.text() })
    .execute();
  return context.json(await latest());
});

serve({ fetch: app.fetch, port: Number(PORT), hostname: '127.0.0.1' }, ({ port }) => {
  console.log(`http://127.0.0.1:${port}`);
});
