/** The program of docs/bucket.md in containers without a volume: each has a new folder, and its own way to the bucket. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { findFreePorts } from '../../demo/free-port.ts';
import { readPage } from '../docs-page.ts';
import type { TestScope } from '../server-process.ts';
import { patienceMs, until } from '../until.ts';
import type { BucketFixture } from './bucket-fixture.ts';

const repository = fileURLToPath(new URL('../..', import.meta.url));
const frozenClocks = fileURLToPath(new URL('frozen-clocks.cjs', import.meta.url));

export interface ContainerOptions {
  /** Whether other instances can connect to it. Default: false. */
  readonly isReachable?: boolean;
  /** Further settings. */
  readonly settings?: Readonly<Record<string, unknown>>;
  /** Variables that the container has instead of a settings file. */
  readonly variables?: Readonly<Record<string, string>>;
  /** Changes the text of the program. */
  readonly edit?: (program: string) => string;
  /** The folder of another version of the package, with its build. */
  readonly release?: string;
}

/** The number of a visit that was answered, or else the status; 0 without an answer. */
export type Visit = { readonly number: number } | { readonly status: number };

export class Container {
  readonly folder: string;
  readonly ended: Promise<unknown>;
  readonly #child: ChildProcess;
  readonly #url: string;
  #suspendedAtMs = 0;
  #frozenMs = 0;
  output = '';

  private constructor(folder: string, child: ChildProcess, url: string) {
    this.folder = folder;
    this.#child = child;
    this.#url = url;
    this.ended = once(child, 'close');
    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text) => {
        this.output += text;
      });
    }
  }

  /** Starts the program, in the folder of an earlier container if that has the same name. */
  static async launch(
    t: TestScope,
    fixture: BucketFixture,
    name: string,
    { isReachable = false, settings, variables, edit = (text) => text, release }: ContainerOptions = {},
  ): Promise<Container> {
    const { blocks } = await readPage('bucket.md');
    const program = blocks.find(({ language }) => language === 'ts')?.text ?? '';
    const folder = path.join(fixture.root, name);
    const [port] = await findFreePorts('127.0.0.1', [0]);
    const network = isReachable ? { address: '127.0.0.1', port } : {};
    const all = { 'backup-to': await fixture.urlFor(name), coordinator: 'bucket', ...network, ...settings };
    rmSync(path.join(folder, 'node_modules'), { recursive: true, force: true });
    mkdirSync(path.join(folder, 'node_modules'), { recursive: true });
    symlinkSync(release ?? repository, path.join(folder, 'node_modules', 'quorate'));
    writeFileSync(path.join(folder, 'app.mts'), edit(program));
    const settingsFile = path.join(folder, 'app.db-quorate.json');
    if (variables === undefined) {
      writeFileSync(settingsFile, JSON.stringify(all));
    } else {
      rmSync(settingsFile, { force: true });
    }
    writeFileSync(path.join(folder, 'frozen-ms'), '0');
    const conditions = release === undefined ? ['--conditions=quorate-source'] : [];
    const env = { ...process.env, ...variables, ...(release && { QUORATE_BUILT_PROGRAM: undefined }) };
    const child = spawn(process.execPath, [...conditions, '--require', frozenClocks, 'app.mts'], { cwd: folder, env });
    const container = new Container(folder, child, `http://127.0.0.1:${/listen\((\d+)/.exec(program)?.[1]}`);
    t.after(() => container.kill());
    return container;
  }

  /** Like `launch`, and waits until the program is ready. */
  static async start(...launch: Parameters<typeof Container.launch>): Promise<Container> {
    const container = await Container.launch(...launch);
    if (!(await container.ready())) {
      throw new Error(`the program has ended: ${container.output}`);
    }
    return container;
  }

  get hasEnded(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null;
  }

  get isReady(): boolean {
    return this.output.includes('the app is ready') && !this.hasEnded;
  }

  /** Resolves to false if the program ends instead. */
  async ready(): Promise<boolean> {
    await until(
      () => `the program is ready: ${this.output}`,
      () => this.isReady || this.hasEnded,
    );
    await (this.hasEnded ? this.ended : undefined);
    return this.isReady;
  }

  async visit(): Promise<Visit> {
    const { status, text } = await this.get('/');
    return status === 200 ? { number: Number(/^visit (\d+)\n$/.exec(text)?.[1]) } : { status };
  }

  async get(target: string): Promise<{ readonly status: number; readonly text: string }> {
    try {
      const options = { headers: { connection: 'close' }, signal: AbortSignal.timeout(patienceMs) };
      const response = await fetch(this.#url + target, options);
      return { status: response.status, text: await response.text() };
    } catch {
      return { status: 0, text: '' };
    }
  }

  signal(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** Sends a signal, and waits for the end. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    this.signal(signal);
    await this.ended;
  }

  kill(): Promise<void> {
    return this.stop('SIGKILL');
  }

  suspend(): void {
    this.signal('SIGSTOP');
    this.#suspendedAtMs = performance.now();
  }

  /** Lets the program continue as a virtual machine does whose clocks have stood still. */
  resume(): void {
    const file = path.join(this.folder, 'frozen-ms');
    this.#frozenMs += Math.floor(performance.now() - this.#suspendedAtMs);
    writeFileSync(`${file}.new`, String(this.#frozenMs));
    renameSync(`${file}.new`, file);
    this.signal('SIGCONT');
  }
}
