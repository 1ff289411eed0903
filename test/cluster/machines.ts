import assert from 'node:assert/strict';
import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { findFreePorts } from '../../demo/free-port.ts';
import { SmallDisk } from '../exhaustion/small-disk.ts';
import type { NetworkNamespaces } from '../faults/namespaces.ts';
import { serverCommand, type TestScope } from '../server-process.ts';
import { eventually, patienceMs } from '../until.ts';
import { untilEtcdHasEnded } from './etcd-end.ts';

const application = fileURLToPath(new URL('application.ts', import.meta.url));
const applicationFlags = process.execArgv.filter((flag) => flag.startsWith('--conditions'));

interface Machine {
  address: string;
  /** Where its commands reach its server. */
  host: string;
  /** What comes before its commands. */
  prefix: readonly string[];
  /** Flags with which a node begins here. */
  flags: readonly string[];
  child: ChildProcess | undefined;
}

interface Failure {
  readonly code: string;
  readonly message: string;
  readonly hint?: string;
}

/** The first line of a command that begins a cluster, or joins one. */
interface Started {
  readonly tokensFile: string;
  /** Released versions print the tokens instead. */
  readonly tokens?: readonly string[];
}

export const machineNames = ['one', 'two', 'three', 'four'] as const;

/** The loopback has room for two more. */
const loopbackNames = [...machineNames, 'five', 'six'] as const;

export type MachineName = (typeof loopbackNames)[number];

/** Machines that run nodes as people do: with the command line only. Each has a namespace, or an address of the loopback. */
export class Machines {
  readonly root = mkdtempSync(path.join(os.tmpdir(), 'quorate-cluster-'));
  readonly #machines: ReadonlyMap<MachineName, Machine>;
  /** Variables of all commands. */
  readonly env: NodeJS.ProcessEnv;
  /** The program with which servers start. */
  serverCommand = serverCommand;
  /** Gets the warnings and errors of all servers. */
  onLogLine: ((name: MachineName, line: string) => void) | undefined;
  readonly #httpPort: string;
  readonly #children = new Set<ChildProcess>();

  private constructor(t: TestScope, machines: ReadonlyMap<MachineName, Machine>, ports: Record<string, string>) {
    this.#machines = machines;
    this.#httpPort = ports['QUORATE_HTTP_PORT'] ?? '3380';
    this.env = { ...process.env, ...ports, XDG_CONFIG_HOME: path.join(this.root, 'config') };
    t.after(async () => {
      await Promise.all([...this.#children].map((child) => end(child, 'SIGKILL')));
      rmSync(this.root, { recursive: true, force: true });
    });
  }

  /** Addresses 127.0.0.1 and following, which only Linux has without preparation, with ports that are free now. */
  static async onLoopback(t: TestScope): Promise<Machines> {
    const [port, http, client, peer] = (await findFreePorts('127.0.0.1', [0, 0, 0, 0])).map(String) as [
      string,
      string,
      string,
      string,
    ];
    const machines = loopbackNames.map((name, index) => {
      return [name, { ...onAddress(`127.0.0.${index + 1}`), prefix: [], child: undefined }] as const;
    });
    const etcd = { QUORATE_ETCD_CLIENT_PORT: client, QUORATE_ETCD_PEER_PORT: peer };
    return new Machines(t, new Map(machines), { QUORATE_PORT: port, QUORATE_HTTP_PORT: http, ...etcd });
  }

  /** With the usual ports, and addresses that the nodes find out themselves. */
  static inNetwork(t: TestScope, network: NetworkNamespaces): Machines {
    const machines = machineNames.map((name) => {
      return [
        name,
        {
          address: network.address(name),
          host: '127.0.0.1',
          prefix: network.prefix(name),
          flags: [],
          child: undefined,
        },
      ] as const;
    });
    return new Machines(t, new Map(machines), {});
  }

  #machine(name: MachineName): Machine {
    return this.#machines.get(name) as Machine;
  }

  address(name: MachineName): string {
    return this.#machine(name).address;
  }

  /** Gives a machine on the loopback another address. Its config file must follow. */
  setAddress(name: MachineName, address: string): void {
    Object.assign(this.#machine(name), onAddress(address));
  }

  folder(name: MachineName): string {
    return path.join(this.root, name);
  }

  /** Gives a machine, before its first start, a small disk for its folder. */
  async useSmallDisk(t: TestScope, name: MachineName, sizeMiB: number): Promise<SmallDisk> {
    mkdirSync(this.folder(name));
    const disk = await SmallDisk.open(t, this.folder(name), sizeMiB);
    this.#machine(name).prefix = [...this.#machine(name).prefix, ...disk.prefix];
    return disk;
  }

  /** Creates a cluster. Returns the tokens for the others. */
  async create(name: MachineName, ...flags: string[]): Promise<readonly string[]> {
    const begin = ['cluster', 'create', '--node-name', name, ...this.#machine(name).flags, ...flags];
    const event = await this.#start(name, begin, 'join-tokens');
    if (event.tokens !== undefined) {
      assert.notDeepEqual(this.serverCommand, serverCommand, 'the join tokens are in the log');
      return event.tokens;
    }
    // The folder can be on a disk that only this machine sees.
    const [program = '', ...args] = [...this.#machine(name).prefix, 'cat', event.tokensFile];
    const tokens = execFileSync(program, args, { encoding: 'utf8' }).trim().split('\n');
    assert.ok(!tokens.some((token) => JSON.stringify(event).includes(token)), 'a join token is in the log');
    return tokens;
  }

  async join(name: MachineName, other: MachineName, token: string, ...flags: string[]): Promise<void> {
    const address = `${this.address(other)}:${this.#httpPort}`;
    const begin = ['cluster', 'join', address, '--node-name', name, ...this.#machine(name).flags, ...flags];
    await this.#start(name, begin, 'ready', { QUORATE_JOIN_TOKEN: token });
  }

  /** Prepares a folder for an application, as the first of its cluster. */
  async prepare(name: MachineName): Promise<void> {
    const { flags } = this.#machine(name);
    await this.run(
      name,
      'cluster',
      'create',
      '--prepare-only',
      '--dir',
      this.folder(name),
      '--node-name',
      name,
      ...flags,
    );
  }

  /** Starts an application with a node in its process. */
  async startApplication(name: MachineName, options: object = {}): Promise<void> {
    const all = JSON.stringify({ directory: this.folder(name), ...options });
    await this.launch(name, [process.execPath, ...applicationFlags, application, all], 'ready');
  }

  /** Starts an application that joins the cluster of another machine. */
  async joinWithApplication(name: MachineName, other: MachineName, tokenFile: string): Promise<void> {
    const ports = Object.entries(this.env).flatMap(([variable, value]) => {
      const option = /^QUORATE_(.*PORT)$/.exec(variable)?.[1]?.toLowerCase().replaceAll('_', '-');
      return option === undefined ? [] : [[option, Number(value)]];
    });
    const options = { 'node-name': name, address: this.address(name), ...Object.fromEntries(ports) };
    const join = `${this.address(other)}:${this.#httpPort}`;
    await this.startApplication(name, { cluster: { join, tokenFile, options } });
  }

  /** Starts a node as its folder says; with an empty one, a server on its own. */
  async start(name: MachineName, env: NodeJS.ProcessEnv = {}): Promise<void> {
    await this.#start(name, ['server'], 'ready', env);
  }

  #start(name: MachineName, command: string[], event: string, env: NodeJS.ProcessEnv = {}): Promise<Started> {
    return this.launch(name, [...this.serverCommand, ...command, '--dir', this.folder(name), '--json'], event, env);
  }

  /** Runs a server by any command. Resolves with a line of it; rejects with its last one, an error, when it ends before. */
  async launch(
    name: MachineName,
    command: readonly string[],
    event: string,
    env: NodeJS.ProcessEnv = {},
  ): Promise<Started> {
    const machine = this.#machine(name);
    const [program = '', ...args] = [...machine.prefix, ...command];
    const child = spawn(program, args, {
      env: { ...this.env, QUORATE_LOG_LEVEL: 'warn', ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.#children.add(child);
    const earlier = machine.child;
    // A server that never becomes ready can be stopped, too. A second command must not hide one that runs.
    machine.child = earlier?.exitCode === null && earlier.signalCode === null ? earlier : child;
    let lastError = '';
    createInterface({ input: child.stderr }).on('line', (line) => {
      lastError = line;
      this.onLogLine?.(name, line);
    });
    return await new Promise((resolve, reject) => {
      createInterface({ input: child.stdout }).on('line', (line) => {
        const found = JSON.parse(line) as Started & { event: string };
        if (found.event === event) {
          machine.child = child;
          resolve(found);
        }
      });
      child.once('close', () => reject(failureOf(lastError)));
    });
  }

  /** Runs a command for the server of a machine, and returns what it prints. */
  async run(name: MachineName, ...args: string[]): Promise<string> {
    const machine = this.#machine(name);
    const [program = '', ...before] = [...machine.prefix, ...serverCommand];
    const options = { env: { ...this.env, QUORATE_HOST: machine.host }, timeout: patienceMs };
    try {
      return (await promisify(execFile)(program, [...before, ...args, '--json'], options)).stdout;
    } catch (error) {
      const { killed, stderr } = error as { killed: boolean; stderr: string };
      throw killed ? error : failureOf(stderr);
    }
  }

  /** Logs in as admin, with the password that the first node has made. */
  async logIn(name: MachineName): Promise<void> {
    const password = path.join(this.root, 'password');
    // Only the first machine may see its disk.
    const [program = '', ...args] = [...this.#machine('one').prefix, 'cp'];
    await promisify(execFile)(program, [...args, path.join(this.folder('one'), 'cluster', 'admin-password'), password]);
    const authority = path.join(this.folder(name), 'cluster', 'ca.crt');
    await this.run(name, 'login', 'admin', '--password-file', password, '--tls-ca', authority);
  }

  /** A token with which another machine can join. */
  async newToken(name: MachineName, ...flags: string[]): Promise<string> {
    return (JSON.parse(await this.run(name, 'cluster', 'token', ...flags)) as { token: string }).token;
  }

  /** Runs SQL in the database `shop`, and returns the first value of its last result. */
  async query(name: MachineName, sql: string): Promise<unknown> {
    const { results } = JSON.parse(await this.run(name, 'query', 'shop', sql)) as { results: { rows: unknown[][] }[] };
    return results.at(-1)?.rows[0]?.[0];
  }

  /** Waits until etcd has as many healthy members, all with a vote, and each database as many nodes that hold it. */
  async untilComplete(name: MachineName, nodes: number): Promise<void> {
    await eventually(
      async () => JSON.parse(await this.run(name, 'status')) as Status,
      ({ etcd = [], nodes: found }) =>
        etcd.filter(({ healthy, role }) => healthy && role !== 'learner').length === nodes &&
        found.filter(({ reachable }) => reachable).length === nodes,
    );
  }

  /** Ends the node, and resolves when it is gone. */
  async stop(name: MachineName, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const { child } = this.#machine(name);
    await (child && end(child, signal));
  }

  /** Kills a node, and waits until its member of etcd has ended too. */
  async lose(name: MachineName): Promise<void> {
    await this.stop(name, 'SIGKILL');
    await untilEtcdHasEnded(this.folder(name));
  }

  /** The machine has a new, empty disk. */
  loseDisk(name: MachineName): void {
    rmSync(this.folder(name), { recursive: true, force: true });
  }
}

interface Status {
  readonly etcd?: readonly { readonly healthy: boolean; readonly role: string }[];
  readonly nodes: readonly { readonly reachable: boolean }[];
}

function onAddress(address: string): Pick<Machine, 'address' | 'host' | 'flags'> {
  return { address, host: address, flags: ['--address', address] };
}

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.exitCode === null && child.signalCode === null) {
    const closed = new Promise((resolve) => child.once('close', resolve));
    child.kill(signal);
    await closed;
  }
}

/** The error in the last line that a command has printed with `--json`. */
export function failureOf(line: string): Error & Partial<Failure> {
  try {
    const { error } = JSON.parse(line.trim().split('\n').at(-1) ?? '') as { error: Failure };
    return Object.assign(new Error(error.message), error);
  } catch {
    return new Error(`the command failed: ${line}`);
  }
}
