/** What a page of docs/ shows, run as it stands there: commands, and the files that they need. */
import assert from 'node:assert/strict';
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { findFreePorts } from '../demo/free-port.ts';
import { nodeFlags, program } from './program.ts';
import { patienceMs } from './until.ts';

const repository = fileURLToPath(new URL('..', import.meta.url));
const pages = path.join(repository, 'docs');

/** What each background command prints when it has begun its work. */
const begun = /is ready|streaming|ready to serve|event: heartbeat/;

const pagePorts = [3322, 3323, 3324, 3380, 3381, 3382, 8080, 2379, 2380, 4222];

/** A program that names its file in its first line. */
const namedFile = /^\/\/ ([\w.-]+\.(?:m?ts|prisma))\n/;

export interface Block {
  readonly language: string;
  /** Words after the language, such as `background` for a command that goes on. */
  readonly marks: readonly string[];
  readonly text: string;
}

export interface Page {
  readonly blocks: readonly Block[];
  /** Where this machine has what the page calls 3322 and 3380. */
  readonly env: { readonly QUORATE_PORT: string; readonly QUORATE_HTTP_PORT: string };
}

/**
 * The blocks of a page that name their language, with ports that are free on this machine.
 * @param folder of the page; that of this clone when absent
 */
export async function readPage(page: string, folder = pages): Promise<Page> {
  const free = await findFreePorts(
    '127.0.0.1',
    pagePorts.map(() => 0),
  );
  const freeFor = (port: number) => String(free[pagePorts.indexOf(port)]);
  const text = readFileSync(path.join(folder, page), 'utf8').replaceAll(
    new RegExp(`\\b(${pagePorts.join('|')})\\b`, 'g'),
    (port) => freeFor(Number(port)),
  );
  return { blocks: blocksOf(text), env: { QUORATE_PORT: freeFor(3322), QUORATE_HTTP_PORT: freeFor(3380) } };
}

export function blocksOf(text: string): Block[] {
  return [...text.matchAll(/^```(\w+)([^\n]*)\n(.*?)^```$/gms)].map(([, language = '', marks = '', code = '']) => ({
    language,
    marks: marks.split(' ').filter((mark) => mark !== ''),
    text: code,
  }));
}

/** A folder that goes with the test, after the programs that were started in it. */
export class Sandbox implements AsyncDisposable {
  readonly root = mkdtempSync(path.join(os.tmpdir(), 'quorate-docs-'));
  readonly #running = new Set<ChildProcess>();
  readonly #bin = path.join(this.root, 'bin');

  constructor(t: TestContext) {
    mkdirSync(this.#bin);
    this.addProgram('quorate', `exec "${process.execPath}" ${nodeFlags.join(' ')} "${program}" "$@"`);
    t.after(() => this[Symbol.asyncDispose]());
  }

  /** A program that commands find before all others of its name. */
  addProgram(name: string, script: string): void {
    const file = path.join(this.#bin, name);
    writeFileSync(file, `#!/bin/sh\n${script}\n`);
    chmodSync(file, 0o755);
  }

  /** Makes the folder a project that has installed the package, and all that its clients need. */
  addPackages(): void {
    const installed = path.join(repository, 'node_modules');
    const own = path.join(this.root, 'node_modules');
    mkdirSync(own);
    for (const name of readdirSync(installed)) {
      symlinkSync(path.join(installed, name), path.join(own, name));
    }
    symlinkSync(repository, path.join(own, 'quorate'));
    writeFileSync(path.join(this.root, 'package.json'), '{"type": "module"}');
    this.addProgram('node', `exec "${process.execPath}" --conditions=quorate-source "$@"`);
    this.addProgram(
      'npx',
      '[ "$1" = quorate ] && exec "$@"; program=$1; shift; exec "node_modules/.bin/$program" "$@"',
    );
  }

  /** The environment of commands, whose tokens stay in the folder. */
  environment(more: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
    return {
      ...process.env,
      PATH: `${this.#bin}${path.delimiter}${process.env['PATH']}`,
      XDG_CONFIG_HOME: path.join(this.root, 'config'),
      // Otherwise `node --test` runs nothing.
      NODE_TEST_CONTEXT: undefined,
      // Prisma would fetch an engine that is not used, and look for news.
      PRISMA_SCHEMA_ENGINE_BINARY: '/bin/true',
      CHECKPOINT_DISABLE: '1',
      npm_config_update_notifier: 'false',
      ...more,
    };
  }

  run(script: string, env: NodeJS.ProcessEnv): string {
    const options = { cwd: this.root, env, encoding: 'utf8', timeout: patienceMs } as const;
    return execFileSync('sh', ['-e', '-c', script], options);
  }

  /** Starts a command that goes on; resolves when it has begun its work. */
  start(script: string, env: NodeJS.ProcessEnv): Promise<ChildProcess> {
    const child = spawn('sh', ['-c', `exec ${script.trim()}`], {
      cwd: this.root,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.#running.add(child);
    return new Promise((resolve, reject) => {
      let output = '';
      for (const stream of [child.stdout, child.stderr]) {
        stream.setEncoding('utf8').on('data', (text: string) => {
          output += text;
          if (begun.test(output)) {
            resolve(child);
          }
        });
      }
      child.once('exit', (code) => reject(new Error(`${script} ended with ${code}: ${output}`)));
    });
  }

  async stop(child: ChildProcess, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    this.#running.delete(child);
    if (child.exitCode === null && child.signalCode === null) {
      const closed = new Promise((resolve) => child.once('close', resolve));
      child.kill(signal);
      await closed;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of [...this.#running].reverse()) {
      await this.stop(child);
    }
    rmSync(this.root, { recursive: true, force: true });
  }
}

/** Gives a project the module type that `npm init -y` chooses, in which a `.ts` file cannot use `import`. */
export function makeCommonJs(root: string): void {
  writeFileSync(path.join(root, 'package.json'), '{"type": "commonjs"}');
}

/**
 * Runs the commands of a page in their order, and returns what each block in the foreground has printed.
 * @param prepare makes what the reader has already
 * @param folder of the page; that of this clone when absent
 */
export async function runPage(
  t: TestContext,
  page: string,
  prepare?: (root: string) => void,
  folder?: string,
): Promise<string[]> {
  const sandbox = new Sandbox(t);
  const { blocks, env: ports } = await readPage(page, folder);
  const env = sandbox.environment(ports);
  const files = blocks.flatMap(({ text }) => {
    const name = namedFile.exec(text)?.[1];
    return name === undefined ? [] : [{ name, text }];
  });
  if (files.length > 0) {
    sandbox.addPackages();
  }
  for (const { name, text } of files) {
    writeFileSync(path.join(sandbox.root, name), text);
  }
  prepare?.(sandbox.root);
  const outputs: string[] = [];
  for (const { marks, text } of blocks.filter(({ language }) => language === 'sh')) {
    if (marks.includes('background')) {
      await sandbox.start(text, env);
    } else {
      outputs.push(sandbox.run(text, env));
    }
  }
  return outputs;
}

/** What the programs in a text print, as it says behind `// →`. */
export function promisedBy(text: string): string[] {
  return [...text.matchAll(/ \/\/ → (.*)$/gm)].map(([, line = '']) => line);
}

/** The lines that programs have printed and the page promises. */
export function assertPromised(page: string, outputs: readonly string[]): void {
  const promised = promisedBy(readFileSync(path.join(pages, page), 'utf8'));
  const lines = outputs.join('\n').split('\n');
  assert.deepEqual(
    lines.filter((line) => promised.includes(line)),
    promised,
  );
}
