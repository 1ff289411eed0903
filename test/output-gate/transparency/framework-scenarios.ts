/** Express, Fastify and Hono serve a static file and take an upload, each in its usual way. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import fastifyStatic from '@fastify/static';
import { getRequestListener } from '@hono/node-server';
import { serveStatic } from '@hono/node-server/serve-static';
import express from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import { listen } from './connections.ts';
import { bodyOf, createServer, get, type Handler, openClient, overHttp, overHttp1 } from './http-ends.ts';
import { type Choices, maxSizeBytes } from './plans.ts';
import type { Scenario, Side } from './side.ts';
import { check, contentOf, headersOf, read, receive, send } from './transfers.ts';

const fileName = 'file.bin';
const type = 'application/octet-stream';

/** Serves the folder of the plan, the file also at `/download`, and answers an upload with its content. */
type Application = (side: Side) => Promise<Handler>;

function store(side: Side, upload: Buffer): Buffer<ArrayBuffer> {
  check(side, upload);
  side.commit();
  return upload as Buffer<ArrayBuffer>;
}

const onExpress: Application = async (side) =>
  express()
    .use(express.static(side.folder))
    .get('/download', (_request, response) => response.sendFile(fileName, { root: side.folder }))
    .post('/upload', express.raw({ limit: maxSizeBytes }), ({ body = Buffer.alloc(0) }, response) => {
      response.send(store(side, body));
    });

const onFastify: Application = async (side) => {
  const app = fastify({ bodyLimit: maxSizeBytes });
  app.addContentTypeParser(type, (_request: unknown, body: NodeJS.ReadableStream) => buffer(body));
  await app.register(fastifyStatic, { root: side.folder });
  app.get('/download', (_request, reply) => reply.sendFile(fileName));
  app.post('/upload', async ({ body = Buffer.alloc(0) }) => store(side, body as Buffer));
  await app.ready();
  return app.routing;
};

const onHono: Application = async (side) => {
  const app = new Hono()
    .post('/upload', async (c) => c.body(store(side, Buffer.from(await c.req.arrayBuffer()))))
    .get('/download', serveStatic({ root: side.folder, path: fileName }))
    .use(serveStatic({ root: side.folder }));
  // Hono would replace the global `Request` and `Response` under the other scenarios.
  return getRequestListener(app.fetch, { overrideGlobalObjects: false });
};

function serving(application: Application): Scenario['program'] {
  return async (side) => {
    const handler = await application(side);
    const closed: Promise<void>[] = [];
    const server = createServer(side, (request, response) => {
      closed.push(side.watch(`response ${closed.length}`, response, ['error']));
      side.commit();
      return handler(request, response);
    });
    await listen(side, server);
    await side.hear('done');
    await Promise.all(closed);
  };
}

async function download(side: Side): Promise<void> {
  const content = contentOf(side.plan);
  const client = await openClient(side);
  writeFileSync(path.join(side.folder, fileName), content);
  await receive(side, await get(side, client, `/${fileName}`));
  const start = Math.floor(content.length / 2);
  const part = await get(side, client, '/download', start > 0 ? { range: `bytes=${start}-` } : {});
  check(side, await read(side, part), content.subarray(start));
  side.tell('done');
}

async function upload(side: Side): Promise<void> {
  const { request, answer } = (await openClient(side))('POST', '/upload', {
    ...headersOf(side.plan),
    'content-type': type,
  });
  const [body] = await Promise.all([bodyOf(side, answer), send(side, request)]);
  assert.equal((await answer).status, 200);
  await receive(side, body);
  side.tell('done');
}

function scenariosOf(name: string, application: Application, choices: Choices): Record<string, Scenario> {
  const common = { choices: { ...choices, isCompressed: [false] }, program: serving(application) };
  return {
    [`${name} serves a static file`]: { ...common, peer: download },
    [`${name} takes an upload`]: { ...common, peer: upload },
  };
}

export const frameworkScenarios = {
  ...scenariosOf('Express', onExpress, overHttp1),
  ...scenariosOf('Fastify', onFastify, overHttp),
  ...scenariosOf('Hono', onHono, overHttp),
};
