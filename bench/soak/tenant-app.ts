/** A web application on `quorate/better-sqlite3`, with a file for each tenant in the current directory. Sends its port to its parent. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import process from 'node:process';
import { json } from 'node:stream/consumers';
import type Adapter from 'quorate/better-sqlite3';
import { adapter } from '../../test/program.ts';
import type { Operation, Statement } from '../apps/workloads.ts';
import { mainDatabase, migrationEventId, migrationSql } from './setup.ts';

/** The body of a request. The path is the name of the database. */
export type AppRequest = Operation | { readonly kind: 'open' | 'close' | 'migrate' | 'ids' };

type Connection = InstanceType<typeof Adapter>;

/** A file is closed after this time without requests, so that its database can become idle. */
const idleMs = 30_000;
const shutdownMs = 5_000;

const Database: typeof Adapter = (await import(adapter)).default;
const connections = new Map<string, { readonly db: Connection; readonly timer: NodeJS.Timeout | undefined }>();

function open(database: string): Connection {
  const known = connections.get(database);
  if (known !== undefined) {
    known.timer?.refresh();
    return known.db;
  }
  const db = new Database(`${database}.db`);
  db.pragma('journal_mode = WAL');
  const timer = database === mainDatabase ? undefined : setTimeout(() => close(database), idleMs);
  connections.set(database, { db, timer });
  return db;
}

function close(database: string): void {
  const known = connections.get(database);
  connections.delete(database);
  clearTimeout(known?.timer);
  known?.db.close();
}

function execute(db: Connection, { sql, args }: Statement): unknown {
  const statement = db.prepare(sql);
  return statement.reader ? statement.all(...args) : statement.run(...args);
}

function migrate(db: Connection): void {
  if (db.prepare('SELECT 1 FROM event WHERE id = ?').get(migrationEventId) === undefined) {
    db.exec(migrationSql);
  }
}

function answer(database: string, request: AppRequest): unknown {
  if (request.kind === 'close') {
    return close(database);
  }
  const db = open(database);
  switch (request.kind) {
    case 'open':
      return undefined;
    case 'ids':
      return db.prepare('SELECT id FROM event').pluck().all();
    case 'migrate':
      return db.transaction(() => migrate(db)).immediate();
    case 'query':
    case 'write':
      return execute(db, request.statement);
    case 'batch':
    case 'transaction':
      return db.transaction(() => request.statements.map((statement) => execute(db, statement))).immediate();
  }
}

open(mainDatabase);
const server = createServer(async (request, response) => {
  try {
    const result = answer(String(request.url).slice(1), (await json(request)) as AppRequest);
    response.end(JSON.stringify(result ?? null));
  } catch (error) {
    response.writeHead(503).end(String(error));
  }
});
// The load balancer decides when to close a connection. Otherwise a request could meet one that is being closed.
server.keepAliveTimeout = 0;
server.listen(0, '127.0.0.1', () => process.send?.((server.address() as AddressInfo).port));

function exit(): void {
  for (const database of connections.keys()) {
    close(database);
  }
  process.exit();
}

process.on('SIGTERM', () => {
  server.close(exit);
  setTimeout(exit, shutdownMs);
});
process.on('disconnect', () => process.exit());
