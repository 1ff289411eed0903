/** Mistakes that are undone with a restored copy, on real servers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type NodeClient, RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { copyRowsBack } from '../../src/node/interface.ts';
import type { CompareRowsRequest } from '../../src/proto/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { attempt, command, database, GroupFixture } from '../failover/group-fixture.ts';
import { follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';

const schema = [
  'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT, city TEXT)',
  'CREATE TABLE orders (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer ON DELETE CASCADE)',
  'CREATE TABLE log (text TEXT)',
  "CREATE TRIGGER renamed AFTER UPDATE ON customer BEGIN INSERT INTO log VALUES (old.name || ' → ' || new.name); END",
  "INSERT INTO customer VALUES (1, 'Ada', 'London'), (2, 'Grace', 'New York'), (3, 'Edsger', 'Rotterdam')",
  'INSERT INTO orders VALUES (1, 1), (2, 2), (3, 3)',
];

/** A server with a database and its copy, and a mistake since. */
async function mistaken(
  fixture: Pick<ServerFixture, 'start'>,
  ...[before, ...sql]: readonly [before: readonly string[], ...sql: string[]]
): Promise<ServerProcess> {
  const server = await fixture.start('server');
  await command(server, 'database', 'create', database);
  await server.execute(database, ...before);
  await command(server, 'database', 'create', `${database}-restored`, '--from-template', database);
  for (const text of sql) {
    await server.execute(database, text);
  }
  return server;
}

const contentSql = `SELECT (SELECT group_concat(name ORDER BY id) FROM customer), (SELECT group_concat(id ORDER BY id) FROM orders),
  (SELECT count(*) FROM log)`;

async function content(server: ServerProcess): Promise<unknown> {
  const [row] = await server.query(database, contentSql);
  return row?.map((value) => (typeof value === 'bigint' ? Number(value) : value));
}

test('a mistaken UPDATE is undone without losing children, and triggers do not run for it', async (t) => {
  const server = await mistaken(
    new ServerFixture(t),
    schema,
    "UPDATE customer SET name = 'oops'",
    'INSERT INTO orders VALUES (4, 1)',
  );
  const shown = await command(server, 'restore-rows', database, '--table', 'customer');
  assert.match(shown, /^customer +3 +0 +0$/m);
  assert.match(shown, /^customer +id = 1 +name = 'oops' +name = 'Ada'$/m);
  assert.deepEqual(await content(server), ['oops,oops,oops', '1,2,3,4', 3]);
  await command(server, 'restore-rows', database, '--table', 'customer', '--apply', 'changed');
  assert.deepEqual(await content(server), ['Ada,Grace,Edsger', '1,2,3,4', 3]);
  await server.execute(database, "UPDATE customer SET name = 'Ada L.' WHERE id = 1");
  assert.deepEqual(await content(server), ['Ada L.,Grace,Edsger', '1,2,3,4', 4], 'the trigger is there again');
});

test('a mistaken DELETE is undone with its children, for the chosen rows only', async (t) => {
  const server = await mistaken(new ServerFixture(t), schema, 'DELETE FROM customer');
  const orphans = await attempt(server, 'restore-rows', database, '--table', 'orders', '--apply', 'missing');
  assert.match(orphans.stderr, /FOREIGN KEY constraint failed .*\nhint: .* Add their tables/);
  const chosen = ['--table', 'customer', '--where', "name = 'Ada' OR id = 3", '--apply', 'missing'];
  const output = JSON.parse(await command(server, 'restore-rows', database, ...chosen, '--json')) as {
    tables: object[];
  };
  const common = { changed: 0, missing: 2, new: 0, isDropped: false, lostColumns: [], kept: 0, conflicts: 0 };
  assert.deepEqual(
    output.tables,
    ['customer', 'orders'].map((table) => ({ table, ...common })),
  );
  assert.deepEqual(await content(server), ['Ada,Edsger', '1,3', 0]);
});

test('triggers of a multi-primary database do not run for restored rows either', async (t) => {
  const server = await mistaken(new ServerFixture(t), schema);
  await command(server, 'multi', 'create', database);
  await server.execute(database, "UPDATE customer SET name = 'oops'");
  await command(server, 'restore-rows', database, '--table', 'customer', '--apply', 'changed');
  assert.deepEqual(await content(server), ['Ada,Grace,Edsger', '1,2,3', 3]);
});

test('a dropped table is created again with its rows, and replicas have them', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await mistaken(fixture, schema, 'DROP TABLE customer');
  const replica = await fixture.start('replica', ...follow(server));
  assert.match(await command(server, 'restore-rows', database), /customer was dropped/);
  await command(server, 'restore-rows', database, '--table', 'customer', '--apply', 'missing');
  const expected = ['Ada,Grace,Edsger', '1,2,3', 0];
  assert.deepEqual(await content(server), expected);
  const txId = await server.execute(database, 'INSERT INTO log VALUES (1)', 'DELETE FROM log');
  await replica.until(database, shows(txId));
  assert.deepEqual(await content(replica), expected);
});

test('what has changed since the mistake stays, if only the mistaken column is restored', async (t) => {
  const move = "UPDATE customer SET city = 'Paris' WHERE id = 1";
  const server = await mistaken(new ServerFixture(t), schema, "UPDATE customer SET name = 'oops' WHERE id < 3", move);
  await command(server, 'restore-rows', database, '--table', 'customer', '--column', 'name', '--apply', 'changed');
  const rows = await server.query(database, 'SELECT name, city FROM customer WHERE id < 3');
  assert.deepEqual(rows, [
    ['Ada', 'Paris'],
    ['Grace', 'New York'],
  ]);
});

/** In all of them, a later row can have the key of a deleted one. */
const notes = [
  'CREATE TABLE note (text TEXT)',
  'CREATE TABLE numbered (id INTEGER PRIMARY KEY, text TEXT)',
  'CREATE TABLE named (name TEXT PRIMARY KEY, text TEXT)',
  "INSERT INTO note VALUES ('a'), ('b'), ('c')",
  "INSERT INTO numbered VALUES (1, 'a'), (2, 'b'), (3, 'c')",
  "INSERT INTO named VALUES ('x', 'a'), ('y', 'b'), ('z', 'c')",
];

test('a later row with the id of a deleted one is not overwritten', async (t) => {
  const server = await mistaken(
    new ServerFixture(t),
    notes,
    ...['note', 'numbered', 'named'].flatMap((table) => [
      `UPDATE ${table} SET text = 'oops'`,
      `DELETE FROM ${table} WHERE rowid = 3`,
    ]),
    "INSERT INTO note VALUES ('later')",
    "INSERT INTO numbered (text) VALUES ('later')",
    "INSERT INTO named VALUES ('z', 'later')",
    "UPDATE named SET name = 'oops' WHERE name = 'x'",
  );
  const texts = async () => {
    const lists = ['note', 'numbered', 'named'].map(
      (table) => `(SELECT group_concat(text ORDER BY rowid) FROM ${table})`,
    );
    return (await server.query(database, `SELECT ${lists.join(', ')}`))[0];
  };
  const all = ['--table', 'note', '--table', 'numbered', '--table', 'named'];
  const shown = await command(server, 'restore-rows', database, ...all);
  assert.match(shown, /^note +2 +1 +1$/m);
  assert.match(shown, /^numbered +2 +1 +1$/m);
  assert.match(shown, /^named +2 +1 +1$/m);
  assert.match(shown, /^named +name = 'oops' +name = 'oops', text = 'oops' +name = 'x', text = 'a'$/m);
  await command(server, 'restore-rows', database, ...all, '--apply', 'changed');
  assert.deepEqual(await texts(), ['a,b,later', 'a,b,later', 'a,b,later']);
  assert.deepEqual(await server.query(database, "SELECT text FROM named WHERE name = 'x'"), [['a']]);
  const missing = await command(server, 'restore-rows', database, ...all, '--apply', 'missing');
  assert.match(missing, /NOT COPIED BACK: 1 rows of numbered/);
  assert.deepEqual(await texts(), ['a,b,later,c', 'a,b,later', 'a,b,later']);
  const replaced = ['--table', 'numbered', '--table', 'named', '--apply', 'missing,new'];
  await command(server, 'restore-rows', database, ...replaced);
  assert.deepEqual(await texts(), ['a,b,later,c', 'a,b,c', 'a,b,c']);
});

const allChanges: CompareRowsRequest = {
  database,
  copy: `${database}-restored`,
  tables: ['customer'],
  where: '',
  columns: [],
  kinds: ['changed', 'missing'],
  maxRows: 0,
  writes: true,
};

/** @param beforeWrites called when the comparison is complete */
function copyBack(client: NodeClient, beforeWrites: () => Promise<unknown>, maxLength?: number) {
  const begin = () => RemoteTransaction.begin({ client }, database, { deferForeignKeys: true });
  return copyRowsBack(
    (receive) =>
      client.backups.compareRows(allChanges, async (response) => {
        if (response.message?.$case === 'triggers') {
          await beforeWrites();
        }
        await receive(response);
      }),
    { begin, clock: createNodeRuntime().clock, maxSqlLength: maxLength },
  );
}

test('a row that changes during the restore is not overwritten, and the error says what was done', async (t) => {
  const server = await mistaken(
    new ServerFixture(t),
    schema,
    "UPDATE customer SET name = 'oops' WHERE id < 3",
    'DELETE FROM customer WHERE id = 3',
  );
  const client = await server.client();
  const change = () => server.execute(database, "UPDATE customer SET name = 'Ada L.' WHERE id = 1");
  const failure = { code: 'CONSTRAINT_VIOLATION', message: 'a row has changed since the comparison' };
  await assert.rejects(copyBack(client, change), { ...failure, hint: /^Run the command again/ });
  assert.deepEqual(await content(server), ['Ada L.,oops', '1,2', 3]);
  // Each statement gets a transaction of its own.
  await assert.rejects(
    copyBack(client, () => server.execute(database, "UPDATE customer SET name = 'Ada' WHERE id = 1"), 1),
    {
      ...failure,
      hint: /^2 transactions with a part of the rows are committed/,
    },
  );
  assert.deepEqual(await content(server), ['Ada,oops,Edsger', '1,2,3', 4]);
});

test('on a replica of a group, rows are compared there and written to the primary', async (t) => {
  const [one, two] = await new GroupFixture(t).group(['one', 'two']);
  await one.execute(database, "INSERT INTO items VALUES (1, 'cup'), (2, 'pot')");
  await two.until(database, shows(2));
  await command(two, 'database', 'create', 'before', '--from-template', database);
  await two.until(database, shows(await one.execute(database, "UPDATE items SET name = 'oops'")));
  const chosen = ['--source', 'before', '--table', 'items', '--apply', 'changed'];
  await command(two, 'restore-rows', database, ...chosen);
  assert.deepEqual(await one.query(database, 'SELECT name FROM items'), [['cup'], ['pot']]);
});

test('a replica that has received nothing yet is not compared', async (t) => {
  const server = await new ServerFixture(t).start('server');
  await command(server, 'database', 'create', database);
  await server.execute(database, 'CREATE TABLE note (text TEXT)', "INSERT INTO note VALUES ('kept')");
  const nowhere = ['--replication-primary-host', '127.0.0.1', '--replication-primary-port', '1'];
  const upstream = ['--replication-primary-database', database, '--replication-primary-username', 'admin'];
  await command(server, 'database', 'create', 'empty', ...nowhere, ...upstream, '--replication-primary-password', 'x');
  const { stderr } = await attempt(server, 'restore-rows', database, '--source', 'empty');
  assert.match(stderr, /empty has not received its content yet .*\nhint: .* quorate status empty --watch/);
});
