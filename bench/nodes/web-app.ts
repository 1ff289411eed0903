/** A web server on `quorate/better-sqlite3`, in the current directory. `/visit` writes, and other paths read. Sends its URL to its parent. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import process from 'node:process';
import Database from 'quorate/better-sqlite3';

const db = new Database('app.db');
db.pragma('journal_mode = WAL');
db.exec("CREATE TABLE visit (id INTEGER PRIMARY KEY); CREATE TABLE page AS SELECT 'hello' AS body");
const insert = db.prepare('INSERT INTO visit DEFAULT VALUES');
const select = db.prepare('SELECT body FROM page').pluck();

const server = createServer(({ url }, response) => {
  response.end(String(url === '/visit' ? insert.run().lastInsertRowid : select.get()));
});
server.listen(0, '127.0.0.1', () => process.send?.(`http://127.0.0.1:${(server.address() as AddressInfo).port}`));
process.on('disconnect', () => process.exit());
