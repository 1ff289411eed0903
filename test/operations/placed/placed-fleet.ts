/** Five real servers, each in a zone with its own name, that keep three copies of each database and share a folder for backups. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { temporaryFolder } from '../../../examples/temporary-folder.ts';
import { runHere } from '../../command-in-process.ts';
import type { CommandResult } from '../../command-line.ts';
import { PlacedCluster } from '../../placement/placed-cluster.ts';
import { adminPassword, type ServerProcess, type TestScope } from '../../server-process.ts';
import { eventually } from '../../until.ts';
import { machineNames, type Status } from '../operated-cluster.ts';

/** From this size of the log on, a new copy begins with a snapshot. */
export const snapshotSeedBytes = 256 * 1024;

/** Each killed node costs one lease, but a busy machine must not let that of a running one expire. */
const leaseMs = 4_000;

export class PlacedFleet {
  readonly cluster: PlacedCluster;
  /** Of the administrator; valid on all nodes. */
  readonly token: string;
  readonly #backupRoot: string;
  /** The last process of each node, also if it has ended. */
  readonly #servers: Map<string, ServerProcess>;
  readonly #lines: string[] = [];

  private constructor(cluster: PlacedCluster, token: string, backupRoot: string) {
    this.cluster = cluster;
    this.token = token;
    this.#backupRoot = backupRoot;
    this.#servers = new Map(machineNames.map((name) => [name, cluster.server(name)]));
  }

  static async open(t: TestScope): Promise<PlacedFleet> {
    const folder = temporaryFolder();
    mkdirSync(path.join(folder.path, 'working'));
    writeFileSync(path.join(folder.path, 'broken'), '');
    symlinkSync('working', path.join(folder.path, 'target'));
    const args = [
      '--group-write-wait=2m',
      `--snapshot-seed-bytes=${snapshotSeedBytes}`,
      `--backup-to=${pathToFileURL(path.join(folder.path, 'target'))}`,
    ];
    const place = (name: string) => ({ args: [...args, `--zone=${name}`] });
    const nodes = Object.fromEntries(machineNames.map((name) => [name, []]));
    const starting = PlacedCluster.start(t, nodes, { copies: 3 }, { leaseMs, place });
    // The servers must end first, because they write to the folder.
    t.after(() => folder[Symbol.dispose]());
    const cluster = await starting;
    const { token } = await (await cluster.server('one').client()).login('admin', adminPassword);
    return new PlacedFleet(cluster, token, folder.path);
  }

  get running(): string[] {
    return machineNames.filter((name) => this.cluster.running.includes(this.#serverOf(name)));
  }

  #serverOf(name: string): ServerProcess {
    return this.#servers.get(name) as ServerProcess;
  }

  trace(what: string): void {
    this.#lines.push(`${new Date().toISOString()} ${what}`);
  }

  /** What has happened, and the end of each node's log. */
  get report(): string {
    const logs = [...this.#servers].flatMap(([name, { log }]) => [`log of ${name}:`, ...log.split('\n').slice(-15)]);
    return [...this.#lines, ...logs].join('\n');
  }

  async stop(name: string, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.trace(`${signal} for ${name}`);
    await this.cluster.stop(name, signal);
    await eventually(
      () => this.cluster.status(),
      ({ nodes }) => nodes.some((node) => node.name === name && node.presence !== 'up'),
    );
  }

  /** Starts a node at its former address. */
  async start(name: string): Promise<void> {
    this.trace(`start of ${name}`);
    this.#servers.set(name, await this.cluster.add(name, `--port=${this.#serverOf(name).port}`));
  }

  loseDisk(name: string): void {
    rmSync(this.#serverOf(name).directory, { recursive: true });
  }

  /** @param folder relative to the folder of the node's databases */
  hasFolder(name: string, folder: string): boolean {
    return existsSync(path.join(this.#serverOf(name).directory, 'databases', folder));
  }

  /** Replaces a link in one step. If the place were missing for a moment, a server would create it again. */
  setBackupPlace(state: 'working' | 'broken'): void {
    symlinkSync(state, path.join(this.#backupRoot, 'next'));
    renameSync(path.join(this.#backupRoot, 'next'), path.join(this.#backupRoot, 'target'));
  }

  /** Runs `quorate backup …` on the folder, without a server. */
  readBackup(line: string): Promise<CommandResult> {
    const target = pathToFileURL(path.join(this.#backupRoot, 'working'));
    return runHere(['backup', ...line.split(' '), `--target=${target}`, '--json']);
  }

  attempt(name: string, line: string): Promise<CommandResult> {
    return runHere([...line.split(' '), `--port=${this.#serverOf(name).port}`, `--token=${this.token}`]);
  }

  /** Runs a command that must succeed. */
  async run(name: string, line: string): Promise<void> {
    this.trace(`on ${name}: ${line}`);
    const { exitCode, stderr } = await this.attempt(name, line);
    assert.equal(exitCode, 0, stderr);
  }

  async status(name: string): Promise<Omit<Status, 'etcd'>> {
    const { stdout, stderr } = await this.attempt(name, 'status --json');
    assert.notEqual(stdout, '', stderr);
    const { outlook, failures, problems, advice, nodes } = JSON.parse(stdout) as Status;
    return { outlook, failures, problems, advice, nodes };
  }
}
