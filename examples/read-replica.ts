/**
 * A read replica inside this process: the data lives here, reads cost no network, and the server stays the one that
 * writes. The server of this example is a second node of the same program; yours is `quorate server` on another machine.
 */
import { isQuorateError, Quorate } from 'quorate';
import { temporaryFolder } from './temporary-folder.ts';

using serverFolder = temporaryFolder();
await using server = await Quorate.open({
  directory: serverFolder.path,
  listen: { port: 0 },
});
const primary = await server.openOrCreate('shop');
await primary.run('CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT, price REAL)');
const { position } = await primary.run("INSERT INTO product VALUES (1, 'Anvil', 49.5), (2, 'Rope', 8)");

using folder = temporaryFolder();
await using quorate = await Quorate.open({ directory: folder.path });
const replica = await quorate.replica('shop', {
  host: '127.0.0.1',
  port: server.address?.port,
  // With a server of its own, create a user for the replica: quorate user create replica --grant replication:shop
  username: 'admin',
  password: server.generatedPassword ?? '',
});

// The first content is on its way; the position of a write says what to wait for.
const sql = 'SELECT name, price FROM product ORDER BY id';
console.log('On the replica:', await replica.all(sql, [], { consistency: { position } }));

try {
  await replica.run('DELETE FROM product');
} catch (error) {
  console.log(`Writing to the replica: ${isQuorateError(error) ? error.code : error}`);
}
console.log(`The replica is ${(await replica.status()).open?.replication?.state}.`);
