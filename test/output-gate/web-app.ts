/** A web application with a cache in memory and a webhook, on several frameworks and protocols. It prints the URL of each. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import net from 'node:net';
import { getRequestListener } from '@hono/node-server';
import express from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import { WebSocketServer } from 'ws';
import { Database } from '../application-files/workplace.ts';
import { RandomSource } from '../random-source.ts';

export interface WebAppOptions {
  readonly tls: { readonly cert: string; readonly key: string };
  readonly webhookUrl: string;
  /** A planted fault: writes return early, but no output waits. */
  readonly lacksHooks: boolean;
  /** Whether the writes call a function, which brings the writer to the program's thread. */
  readonly callsFunction: boolean;
  /** Most requests write to the first, and the others to each, from the last one. */
  readonly files: readonly string[];
  readonly seed: number;
}

type Connection = InstanceType<typeof Database>;

/** Returns notes, separated by commas. */
type Answer = (route: string) => string;

/** Runs an insert in one of the ways in which programs commit. */
const commitStyles = [
  (_db: Connection, insert: () => string) => insert(),
  (db: Connection, insert: () => string): string => db.transaction(insert)(),
];

/** Each note is `RUN:NUMBER`. The numbers count the writes of a run over all files, and a failed write begins another run. */
function openNotes({ webhookUrl, lacksHooks, callsFunction, files, seed }: WebAppOptions): Answer {
  const writeGeneric = Reflect.get(net.Socket.prototype, '_writeGeneric');
  const connections = files.map((file) => new Database(file).function('same', (text: unknown) => text));
  if (lacksHooks) {
    Reflect.set(net.Socket.prototype, '_writeGeneric', writeGeneric);
  }
  process.on('SIGTERM', () => {
    for (const db of connections) {
      db.close();
    }
    process.exit();
  });
  for (const db of connections) {
    db.exec('PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS note (text)');
  }
  const query = (db: Connection, sql: string, ...values: string[]) => db.prepare(sql).pluck().all(values).join();
  const random = new RandomSource(seed);
  let run = { id: randomUUID(), count: 0 };
  const write = (db: Connection) => {
    const sql = `INSERT INTO note VALUES (${callsFunction ? 'same(?)' : '?'}) RETURNING text`;
    run.count += 1;
    try {
      return random.pick(commitStyles)(db, () => query(db, sql, `${run.id}:${run.count}`));
    } catch (error) {
      run = { id: randomUUID(), count: 0 };
      throw error;
    }
  };
  let cached = '';
  return (route) => {
    if (route === 'write') {
      const written = random.chance(0.2) ? connections.toReversed() : connections.slice(0, 1);
      cached = written.map(write).join();
      fetch(`${webhookUrl}/${cached}`).catch(() => {});
    }
    const limit = { newest: 3, all: -1 }[route];
    const newest = `SELECT text FROM note ORDER BY rowid DESC LIMIT ${limit}`;
    return limit === undefined ? cached : connections.map((db) => query(db, newest)).join();
  };
}

function webSocketServer(answer: Answer): http.Server {
  const server = http.createServer();
  new WebSocketServer({ server }).on('connection', (socket) => {
    socket.on('error', () => {});
    socket.on('message', (route) => {
      try {
        socket.send(answer(String(route)));
      } catch {
        socket.close();
      }
    });
  });
  return server;
}

export async function runWebApp(options: WebAppOptions): Promise<void> {
  const { tls } = options;
  const answer = openNotes(options);
  const onExpress = express().get('/:route', ({ params }, response) => void response.send(answer(params.route)));
  const onHono = getRequestListener(new Hono().get('/:route', (c) => c.text(answer(c.req.param('route')))).fetch);
  const onFastify = fastify({ http2: true, https: { ...tls, allowHTTP1: true } });
  await onFastify.get('/:route', ({ url }) => answer(url.slice(1))).ready();
  const servers: Record<string, net.Server> = {
    'Express http': http.createServer(onExpress),
    'Express https': https.createServer(tls, onExpress),
    'Fastify https': onFastify.server,
    'Fastify https h2': onFastify.server,
    'Hono http': http.createServer(onHono),
    'Hono http h2': http2.createServer(onHono),
    'WebSocket ws': webSocketServer(answer),
  };
  for (const server of new Set(Object.values(servers))) {
    await once(server.listen(0, '127.0.0.1'), 'listening');
  }
  const lines = Object.entries(servers).map(
    ([name, server]) =>
      `serves ${name} at ${name.split(' ')[1]}://127.0.0.1:${(server.address() as net.AddressInfo).port}`,
  );
  console.log(`${lines.join('\n')}\nthe app is ready`);
}
