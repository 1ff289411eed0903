/** Clients of web-app.ts, each with one connection. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import { WebSocket } from 'ws';

export interface WebClient extends Disposable {
  /** Returns the body of a successful answer. */
  ask(route: string): Promise<string>;
}

export function connect(name: string, url: string, ca: string): WebClient {
  if (name.endsWith(' ws')) {
    return overWebSocket(url);
  }
  return name.endsWith(' h2') ? overHttp2(url, ca) : overHttp1(url, ca);
}

function overHttp1(url: string, ca: string): WebClient {
  const { Agent, get } = url.startsWith('https') ? https : http;
  const agent = new Agent({ keepAlive: true, ca });
  return {
    ask: async (route) => {
      const [response] = await once(
        get(`${url}/${route}`, { agent }).on('error', () => {}),
        'response',
      );
      assert.equal(response.statusCode, 200);
      return await text(response);
    },
    [Symbol.dispose]: () => agent.destroy(),
  };
}

function overHttp2(url: string, ca: string): WebClient {
  const session = http2.connect(url, { ca }).on('error', () => {});
  return {
    ask: async (route) => {
      let status: unknown;
      const stream = session.request({ ':path': `/${route}` }).on('response', (headers) => {
        status = headers[':status'];
      });
      const body = await text(stream);
      assert.equal(status, 200);
      return body;
    },
    [Symbol.dispose]: () => session.destroy(),
  };
}

function overWebSocket(url: string): WebClient {
  const closed = new AbortController();
  const socket = new WebSocket(url).on('error', () => {}).on('close', () => closed.abort());
  return {
    ask: async (route) => {
      if (socket.readyState === WebSocket.CONNECTING) {
        await once(socket, 'open');
      }
      socket.send(route);
      return String(await once(socket, 'message', { signal: closed.signal }).then(([data]) => data));
    },
    [Symbol.dispose]: () => socket.terminate(),
  };
}
