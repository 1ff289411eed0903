import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { failureOf, type Machines } from '../cluster/machines.ts';
import { runHere } from '../command-in-process.ts';
import { eventually } from '../until.ts';
import { rowText } from './ledger.ts';
import type { LossReport, MachineName, OperatedCluster, Status } from './operated-cluster.ts';

/** Milliseconds after which a server that is not ready is left to itself. */
const startMs = 45_000;

/** Writes without a primary fail soon. */
const serverFlags = ['--group-write-wait=2s'];

/** Real servers with real etcd members, each on an address of the loopback. Commands that need a server run in this process. */
export class RealMachines implements OperatedCluster {
  readonly lines: string[] = [];
  readonly #machines: Machines;
  readonly #startedAtMs = Date.now();
  #lastAddress = 10;

  constructor(machines: Machines) {
    this.#machines = machines;
    machines.onLogLine = (name, line) => this.trace(`${name} logs ${line}`);
    process.env['XDG_CONFIG_HOME'] = machines.env['XDG_CONFIG_HOME'];
  }

  nowMs(): number {
    return Date.now();
  }

  sleep(delayMs: number): Promise<void> {
    return sleep(delayMs);
  }

  trace(what: string): void {
    this.lines.push(`${((Date.now() - this.#startedAtMs) / 1_000).toFixed(1)} s: ${what}`);
  }

  /** These outlive the first machine. */
  #sharedFile(name: 'admin-password' | 'ca.crt'): string {
    return path.join(this.#machines.root, name);
  }

  async create(name: MachineName): Promise<void> {
    await this.#machines.create(name, ...serverFlags);
    for (const file of ['admin-password', 'ca.crt'] as const) {
      cpSync(path.join(this.#machines.folder(name), 'cluster', file), this.#sharedFile(file));
    }
    await this.run(name, 'database', 'create', 'shop');
    await this.run(name, 'query', 'shop', 'CREATE TABLE orders (id INTEGER PRIMARY KEY, text TEXT)');
  }

  async admit(name: MachineName, through: MachineName): Promise<void> {
    const machines = this.#machines;
    const tokenFile = path.join(machines.root, 'token');
    const { token } = await this.run<{ token: string }>(through, 'cluster', 'token');
    writeFileSync(tokenFile, token);
    machines.loseDisk(name);
    const other = `${machines.address(through)}:${machines.env['QUORATE_HTTP_PORT']}`;
    const place = ['--dir', machines.folder(name), '--node-name', name, '--address', machines.address(name)];
    await machines.run(
      name,
      'cluster',
      'join',
      other,
      '--prepare-only',
      '--join-token-file',
      tokenFile,
      ...place,
      ...serverFlags,
    );
  }

  async start(name: MachineName): Promise<void> {
    const started = this.#machines.start(name);
    // It may be stopped before it is ready.
    started.catch(() => {});
    await Promise.race([started, sleep(startMs, undefined, { ref: false })]);
  }

  stop(name: MachineName, how: 'orderly' | 'kill'): Promise<void> {
    return this.#machines.stop(name, how === 'kill' ? 'SIGKILL' : 'SIGTERM');
  }

  #configFile(name: MachineName): string {
    return path.join(this.#machines.folder(name), 'quorate.json');
  }

  move(name: MachineName): void {
    this.#lastAddress += 1;
    const address = `127.0.0.${this.#lastAddress}`;
    const config = JSON.parse(readFileSync(this.#configFile(name), 'utf8'));
    writeFileSync(this.#configFile(name), JSON.stringify({ ...config, address, 'advertise-address': address }));
    this.#machines.setAddress(name, address);
  }

  loseDisk(name: MachineName): void {
    this.#machines.loseDisk(name);
  }

  takeImage(name: MachineName): void {
    const folder = this.#machines.folder(name);
    rmSync(`${folder}-image`, { recursive: true, force: true });
    cpSync(folder, `${folder}-image`, { recursive: true });
  }

  restoreImage(name: MachineName): void {
    const folder = this.#machines.folder(name);
    this.#machines.loseDisk(name);
    cpSync(`${folder}-image`, folder, { recursive: true });
    this.#machines.setAddress(name, JSON.parse(readFileSync(this.#configFile(name), 'utf8')).address);
  }

  damageEtcd(name: MachineName): void {
    const file = path.join(this.#machines.folder(name), 'etcd', 'data', 'member', 'snap', 'db');
    if (existsSync(file)) {
      writeFileSync(file, 'x'.repeat(32_768));
    }
  }

  async recover(name: MachineName): Promise<LossReport> {
    return JSON.parse(await this.#machines.run(name, 'cluster', 'recover', '--dir', this.#machines.folder(name)));
  }

  async status(name: MachineName): Promise<Status> {
    const { etcd = [], ...status } = await this.run<Omit<Status, 'etcd'> & Partial<Status>>(name, 'status');
    return { ...status, etcd };
  }

  remove(through: MachineName, name: string, { force }: { readonly force: boolean }): Promise<LossReport> {
    return this.run(through, 'cluster', 'remove', name, ...(force ? ['--force'] : []));
  }

  async forceFailover(through: MachineName, database: string, to: string): Promise<void> {
    await this.run(through, 'failover', database, '--to', to, '--force', '--yes');
  }

  async write(name: MachineName, row: number): Promise<void> {
    await this.run(name, 'query', 'shop', `INSERT INTO orders VALUES (${row}, '${rowText(row)}')`);
  }

  async rows(name: MachineName): Promise<readonly number[]> {
    const read = () =>
      this.run<{ results: { rows: unknown[][] }[] }>(name, 'query', 'shop', 'SELECT id FROM orders ORDER BY id');
    const { results } = await eventually(read, Boolean);
    return results[0]?.rows.map(([id]) => Number(id)) ?? [];
  }

  savedText(name: MachineName): string {
    const folder = path.join(this.#machines.folder(name), 'databases', 'shop', 'saved');
    const files = existsSync(folder) ? readdirSync(folder).filter((file) => file.endsWith('.jsonl')) : [];
    return files.map((file) => readFileSync(path.join(folder, file), 'utf8')).join('\n');
  }

  /** Runs a command. Logs in when the server does not know the saved token, because it is a new one. */
  async run<Answer>(name: MachineName, ...args: string[]): Promise<Answer> {
    const machines = this.#machines;
    const server = ['--host', machines.address(name), '--port', String(machines.env['QUORATE_PORT'])];
    const connection = [...server, '--tls-ca', this.#sharedFile('ca.crt'), '--json'];
    let result = await runHere([...args, ...connection]);
    if (result.exitCode !== 0 && failureOf(result.stderr).code === 'UNAUTHENTICATED') {
      await runHere(['login', 'admin', '--password-file', this.#sharedFile('admin-password'), ...connection]);
      result = await runHere([...args, ...connection]);
    }
    if (result.exitCode !== 0) {
      throw failureOf(result.stderr);
    }
    return JSON.parse(result.stdout) as Answer;
  }
}
