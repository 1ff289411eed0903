/** Nodes of this process that manage an etcd together. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { findFreePorts } from '../../demo/free-port.ts';
import {
  type CoordinatorClient,
  type CoordinatorSettings,
  type EtcdInvitation,
  ManagedEtcd,
  type ManagedEtcdOptions,
  openCoordinator,
} from '../../src/cluster/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { TestAuthority } from '../certificates.ts';
import type { TestScope } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { coordinatorSettings } from './settings.ts';

const runtime = createNodeRuntime();

async function endProcess(node: ChildProcess): Promise<void> {
  if (node.exitCode === null && node.signalCode === null) {
    node.kill('SIGKILL');
    await once(node, 'exit');
  }
}

export async function coordinatorOf(t: TestScope, managed: ManagedEtcd): Promise<CoordinatorClient> {
  const settings = coordinatorSettings({ coordinator: 'etcd', coordinatorTimeoutMs: 5_000 });
  const coordinator = await openCoordinator(settings, runtime, managed);
  assert.ok(coordinator);
  t.after(() => coordinator[Symbol.asyncDispose]());
  return coordinator;
}

export async function put(coordinator: CoordinatorClient, key: string): Promise<void> {
  await until(`${key} is written`, async () => {
    await coordinator.commit([], [{ key, value: key }]).catch(() => {});
    return (await coordinator.get(key).catch(() => undefined)) !== undefined;
  });
}

/** Nodes of one cluster, each with its own folder and ports. */
export class ManagedCluster {
  readonly #root = mkdtempSync(path.join(os.tmpdir(), 'quorate-managed-etcd-'));
  readonly #authority: Promise<TestAuthority> = TestAuthority.create(path.join(this.#root, 'authority'));
  readonly #options = new Map<string, ManagedEtcdOptions>();
  readonly #directoryOf: (name: string) => string;
  readonly running = new Map<string, ManagedEtcd>();
  readonly #processes: ChildProcess[] = [];

  /** @param directoryOf folder for etcd of each node; in one of its own when absent */
  constructor(t: TestScope, directoryOf?: (name: string) => string) {
    this.#directoryOf = directoryOf ?? ((name) => path.join(this.#root, name));
    t.after(async () => {
      await Promise.all([...this.running.keys()].map((name) => this.stop(name)));
      await Promise.all(this.#processes.map(endProcess));
      // The etcd of a killed node ends a moment later.
      rmSync(this.#root, { recursive: true, force: true, maxRetries: 50, retryDelay: 100 });
    });
  }

  /** Changes what a node is started with from now on. */
  async change(name: string, changed: Partial<ManagedEtcdOptions>): Promise<void> {
    this.#options.set(name, { ...(await this.options(name)), ...changed });
  }

  /** Removes everything that a node has stored. */
  async loseDisk(name: string): Promise<void> {
    rmSync((await this.options(name)).directory, { recursive: true });
  }

  async options(name: string): Promise<ManagedEtcdOptions> {
    const known = this.#options.get(name);
    if (known !== undefined) {
      return known;
    }
    const { certPath, keyPath, caPath } = await (await this.#authority).issue(name, {
      hosts: ['127.0.0.1', '127.0.0.2'],
    });
    const [clientPort = 0, peerPort = 0] = await findFreePorts('127.0.0.1', [0, 0]);
    const tls = { authority: caPath, certificate: certPath, key: keyPath };
    const options = { directory: this.#directoryOf(name), name, host: '127.0.0.1', clientPort, peerPort, tls };
    this.#options.set(name, options);
    return options;
  }

  async start(name: string, begin?: { found: true } | EtcdInvitation): Promise<ManagedEtcd> {
    const member = await ManagedEtcd.open({ ...(await this.options(name)), begin }, runtime);
    this.running.set(name, member);
    return member;
  }

  /** Starts a member in a process of its own. */
  async startProcess(name: string, prefix: readonly string[] = []) {
    const options = JSON.stringify({ ...(await this.options(name)), begin: { found: true } });
    const path = fileURLToPath(new URL('./managed-etcd-process.ts', import.meta.url));
    const [program = '', ...args] = [...prefix, process.execPath, '--conditions=quorate-source', path, options];
    const node = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] });
    this.#processes.push(node);
    const [printed] = await once(node.stdout, 'data');
    return { node, etcdProcessId: Number(printed) };
  }

  /** Settings of a coordinator that uses one member. */
  clientSettings({ host, clientPort, tls }: ManagedEtcdOptions): CoordinatorSettings {
    const files = { etcdCa: tls.authority, etcdCert: tls.certificate, etcdKey: tls.key };
    return coordinatorSettings({ coordinator: 'etcd', etcdEndpoints: `https://${host}:${clientPort}`, ...files });
  }

  /** Lets a node join through another one. */
  async join(name: string, through: ManagedEtcd, version?: string): Promise<ManagedEtcd> {
    const { host, peerPort } = await this.options(name);
    const invitation = await through.addMember({ name, peerUrl: `https://${host}:${peerPort}`, version });
    return await this.start(name, JSON.parse(JSON.stringify(invitation)));
  }

  async recover(name: string): Promise<unknown> {
    return await ManagedEtcd.recover(await this.options(name), runtime);
  }

  async stop(name: string): Promise<void> {
    await this.running.get(name)?.[Symbol.asyncDispose]();
    this.running.delete(name);
  }

  async foundThree(): Promise<ManagedEtcd> {
    const one = await this.start('one', { found: true });
    await this.join('two', one);
    await this.join('three', one);
    await this.untilRoles(one, ['leader', 'voter', 'voter']);
    return one;
  }

  async untilRoles(from: ManagedEtcd, roles: readonly string[]): Promise<void> {
    await eventually(
      () => from.members(),
      (members) =>
        members.every(({ healthy }) => healthy) && `${members.map(({ role }) => role).sort()}` === `${roles}`,
    );
  }
}
