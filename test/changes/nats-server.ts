import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { findFreePorts } from '../../demo/free-port.ts';

const program = ['nats-server', '/usr/sbin/nats-server'].find((name) => spawnSync(name, ['-v']).status === 0);

export const natsMissing =
  program === undefined && 'nats-server is not installed here (apt-get install nats-server), so it is not tested';

/** A NATS server with JetStream on a free port. */
export class NatsServer implements AsyncDisposable {
  readonly url: string;
  readonly #child: ChildProcess;
  readonly #folder: string;

  private constructor(url: string, child: ChildProcess, folder: string) {
    this.url = url;
    this.#child = child;
    this.#folder = folder;
  }

  /** @param options further arguments of the program */
  static async start(options: readonly string[] = []): Promise<NatsServer> {
    const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-nats-'));
    const args = ['--addr', '127.0.0.1', '--port', '-1', '--jetstream', '--store_dir', folder, ...options];
    const child = spawn(program ?? '', args, { stdio: ['ignore', 'ignore', 'pipe'] });
    const address = await new Promise<string>((resolve, reject) => {
      let output = '';
      child.stderr.setEncoding('utf8').on('data', (text: string) => {
        output += text;
        const [, found] = /client connections on (\S+)[\s\S]*Server is ready/.exec(output) ?? [];
        if (found !== undefined) {
          resolve(found);
        }
      });
      child.once('close', () => reject(new Error(`nats-server has ended: ${output}`)));
    });
    return new NatsServer(`nats://${address}`, child, folder);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const closed = new Promise((resolve) => this.#child.once('close', resolve));
    this.#child.kill('SIGKILL');
    await closed;
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

/** Starts three servers that form a cluster, and end with `servers`. Returns the URL of the first. */
export async function startNatsCluster(servers: AsyncDisposableStack): Promise<string> {
  const routes = (await findFreePorts('127.0.0.1', [0, 0, 0])).map((port) => `nats://127.0.0.1:${port}`);
  const urls: string[] = [];
  for (const [index, route] of routes.entries()) {
    const cluster = ['--cluster_name', 'test', '--cluster', route, '--routes', routes.join()];
    urls.push(servers.use(await NatsServer.start(['--server_name', `n${index}`, ...cluster])).url);
  }
  return urls[0] as string;
}
