import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { text } from 'node:stream/consumers';

export interface WebServer extends AsyncDisposable {
  readonly write: () => Promise<string>;
  readonly read: () => Promise<string>;
}

/** Starts web-app.ts in a new directory. */
export async function startWebServer(directory: string, settings: object): Promise<WebServer> {
  mkdirSync(directory);
  writeFileSync(path.join(directory, 'app.db-quorate.json'), JSON.stringify(settings));
  const child = fork(new URL('web-app.ts', import.meta.url), { cwd: directory });
  const exited = once(child, 'exit');
  const [url] = await Promise.race([once(child, 'message'), exited]);
  if (typeof url !== 'string') {
    throw new Error('the web server has not started');
  }
  const get = async (target: string) => await text((await once(http.get(url + target), 'response'))[0]);
  return {
    write: () => get('/visit'),
    read: () => get('/page'),
    [Symbol.asyncDispose]: async () => {
      child.disconnect();
      await exited;
    },
  };
}
