/** Installs and starts whole applications from npm, on Quorate or on better-sqlite3. */
import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { builtOnce } from '../built-once.ts';
import { here, PackageProject, pack } from '../package-project.ts';

/** The environment in which an application uses the real better-sqlite3. */
export const onOriginal = { ORIGINAL_DRIVER: import.meta.resolve('original-better-sqlite3') };

/** Returns the directory of the project that has the applications. */
export function installApplications(): string {
  const archive = pack();
  const folder = builtOnce('applications', (parent) => {
    const project = new PackageProject(path.join(parent, 'project'), here.nodeFolder);
    project.installFolder(fileURLToPath(new URL('project', import.meta.url)), archive);
  });
  return path.join(folder, 'project');
}

/** A running program of the project. */
export interface Application {
  readonly child: ChildProcessWithoutNullStreams;
  /** Ends its input, and checks that it exits by itself, without an error or a warning of Quorate except the expected one. */
  finish(expectedWarning?: RegExp): Promise<void>;
}

/** Starts a program whose files are all below `root`. It inherits no variable, since one could name a proxy or a collector. */
export function startApplication(root: string, [name = '', ...args]: string[], env: NodeJS.ProcessEnv): Application {
  const project = installApplications();
  mkdirSync(root, { recursive: true });
  const preload = pathToFileURL(path.join(project, 'preload.mjs')).href;
  const child = spawn(process.execPath, ['--import', preload, path.join(project, name), ...args], {
    cwd: root,
    env: { QUORATE_ROOT: root, ...env },
  });
  let errors = '';
  child.stderr.on('data', (part) => {
    errors += part;
  });
  const closed = once(child, 'close');
  const finish = async (expectedWarning = /^/) => {
    child.stdin.end();
    await closed;
    assert.equal(child.exitCode, 0, errors);
    assert.match(errors, expectedWarning);
    assert.doesNotMatch(errors.replace(expectedWarning, ''), /quorate|sqlite/i);
  };
  return { child, finish };
}

/** An account of the PDS that is logged in. */
export interface Account {
  readonly did: string;
  readonly accessJwt: string;
}

const collection = 'app.bsky.feed.post';
const password = 'secret';

/** Bluesky's PDS in a process of its own. */
export class Pds {
  readonly #application: Application;
  readonly #url: string;

  private constructor(application: Application, url: string) {
    this.#application = application;
    this.#url = url;
  }

  static async open(root: string, env: NodeJS.ProcessEnv = {}): Promise<Pds> {
    const application = startApplication(root, ['pds.mjs'], env);
    for await (const url of createInterface({ input: application.child.stdout })) {
      return new Pds(application, url);
    }
    await application.finish();
    throw new Error('the PDS ended without an address');
  }

  createAccount(name: string): Promise<Account> {
    return this.#call('server.createAccount', { handle: `${name}.test`, email: `${name}@example.com`, password });
  }

  logIn(name: string): Promise<Account> {
    return this.#call('server.createSession', { identifier: `${name}.test`, password });
  }

  deleteAccount({ did }: Account): Promise<void> {
    return this.#call('admin.deleteAccount', { did }, `Basic ${btoa(`admin:${password}`)}`);
  }

  async post({ did, accessJwt }: Account, text: string): Promise<void> {
    const record = { text, createdAt: new Date().toISOString() };
    await this.#call('repo.createRecord', { repo: did, collection, record }, `Bearer ${accessJwt}`);
  }

  /** The texts of the first posts. */
  async posts({ did }: Account, limit = 100): Promise<string[]> {
    const method = `repo.listRecords?repo=${did}&collection=${collection}&limit=${limit}&reverse=true`;
    const { records } = await this.#call<{ records: { value: { text: string } }[] }>(method);
    return records.map(({ value }) => value.text);
  }

  async #call<Result>(method: string, body?: object, authorization?: string): Promise<Result> {
    const headers = { 'content-type': 'application/json', ...(authorization && { authorization }) };
    const request = body && { method: 'POST', headers, body: JSON.stringify(body) };
    const response = await fetch(`${this.#url}/xrpc/com.atproto.${method}`, request);
    const text = await response.text();
    assert.ok(response.ok, `${method}: ${text}`);
    return JSON.parse(text || 'null');
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#application.finish();
  }
}
