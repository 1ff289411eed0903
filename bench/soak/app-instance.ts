import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import http from 'node:http';
import path from 'node:path';
import process from 'node:process';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { findFreePorts } from '../../demo/free-port.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { adminPassword } from '../../test/server-process.ts';
import { exitOf, startChild } from '../measuring/children.ts';
import { retry } from './retry.ts';
import type { SetupOptions, SoakNode, StopSignal } from './setup.ts';
import type { AppRequest } from './tenant-app.ts';

const host = '127.0.0.1';
const program = fileURLToPath(new URL('tenant-app.ts', import.meta.url));

/** An instance with an empty disk copies all tenants before it is ready. */
const startTimeoutMs = 600_000;

interface RunningInstance {
  readonly child: ChildProcess;
  readonly client: NodeClient;
  readonly nodeId: string;
  readonly webPort: number;
}

/** A process of tenant-app.ts. Its log is the file `NAME.log` beside its folder. */
export class AppInstance implements SoakNode {
  readonly name: string;
  readonly #folder: string;
  readonly #backupUrl: string;
  readonly #agent = new http.Agent({ keepAlive: true });
  #port = 0;
  #running: RunningInstance | undefined;

  constructor(name: string, { directory, backupUrl }: Pick<SetupOptions, 'directory' | 'backupUrl'>) {
    this.name = name;
    this.#folder = path.join(directory, name);
    this.#backupUrl = backupUrl;
  }

  get isRunning(): boolean {
    return this.#running !== undefined;
  }

  get client(): NodeClient {
    return this.#require().client;
  }

  get nodeId(): string {
    return this.#require().nodeId;
  }

  get processId(): number {
    return this.#require().child.pid ?? 0;
  }

  #require(): RunningInstance {
    if (this.#running === undefined) {
      throw new Error(`the instance ${this.name} does not run`);
    }
    return this.#running;
  }

  async start(): Promise<void> {
    this.#port ||= (await findFreePorts(host, [0]))[0] ?? 0;
    this.#writeSettings();
    const logFile = `${this.#folder}.log`;
    const log = openSync(logFile, 'a');
    const child = startChild(process.execPath, [program], {
      cwd: this.#folder,
      stdio: ['ignore', log, log, 'ipc'],
      // The scheduler shares the processor between sessions first, so each instance has its own, as a service has.
      detached: true,
    });
    closeSync(log);
    const timer = setTimeout(() => child.kill('SIGKILL'), startTimeoutMs);
    const [webPort] = await Promise.race([once(child, 'message'), exitOf(child).then(() => [])]);
    clearTimeout(timer);
    if (webPort === undefined) {
      const problem = child.killed ? `was not ready within ${startTimeoutMs} ms` : 'ended before it was ready';
      throw new Error(`the instance ${this.name} ${problem}: ${readFileSync(logFile, 'utf8')}`);
    }
    const client = new NodeClient({ host, port: this.#port });
    const { nodeId } = await retry(`log in to ${this.name}`, async () => {
      await client.login('admin', adminPassword);
      return await client.status();
    });
    this.#running = { child, client, nodeId, webPort };
  }

  #writeSettings(): void {
    const settings = {
      'backup-to': this.#backupUrl,
      coordinator: 'bucket',
      'bucket-must-exist': false,
      'output-gate': true,
      address: host,
      port: this.#port,
      'admin-password': adminPassword,
    };
    mkdirSync(this.#folder, { recursive: true });
    writeFileSync(path.join(this.#folder, 'quorate-files.json'), JSON.stringify(settings), { mode: 0o600 });
  }

  async request(database: string, body: AppRequest, signal: AbortSignal): Promise<unknown> {
    const options = {
      host,
      port: this.#require().webPort,
      path: `/${database}`,
      method: 'POST',
      agent: this.#agent,
      signal,
    };
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      http.request(options, resolve).on('error', reject).end(JSON.stringify(body));
    });
    const answer = await text(response);
    if (response.statusCode !== 200) {
      throw new Error(answer);
    }
    return JSON.parse(answer);
  }

  /** A killed instance also loses its disk, like a container without a volume. */
  async stop(signal: StopSignal): Promise<void> {
    const { child, client } = this.#require();
    this.#running = undefined;
    child.kill(signal);
    client[Symbol.dispose]();
    await exitOf(child);
    if (signal === 'SIGKILL') {
      await rm(this.#folder, { recursive: true, maxRetries: 10 });
    }
  }
}
