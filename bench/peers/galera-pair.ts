import type { ChildProcess, SpawnOptions } from 'node:child_process';
import { chownSync, existsSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { exitOf, runProgram, startChild } from '../measuring/children.ts';
import { insertedText } from '../nodes/item-table.ts';
import { freePorts, untilReady } from './peer.ts';
import { identityOf } from './postgres-cluster.ts';
import { findProgram } from './programs.ts';

const provider = '/usr/lib/galera/libgalera_smm.so';

/** Nodes cannot copy their content as root; the packages make this user for them. */
const serverUser = 'mysql';

/** The same table, index and rows as in `item-table.ts`. */
const tableStatements = `
  CREATE DATABASE IF NOT EXISTS bench;
  CREATE OR REPLACE TABLE bench.item (
    id BIGINT AUTO_INCREMENT PRIMARY KEY, k VARCHAR(50) NOT NULL, v VARCHAR(100) NOT NULL, n BIGINT NOT NULL, INDEX (k));
`;

/** The keys of all clients together ascend, as those of `itemValues` do. */
const script = `
function thread_init()
  local types = sysbench.sql.type
  connection = sysbench.sql.driver():connect()
  statement = connection:prepare("INSERT INTO item (k, v, n) VALUES (?, '${insertedText}', ?)")
  key = statement:bind_create(types.VARCHAR, 50)
  number = statement:bind_create(types.BIGINT)
  statement:bind_param(key, number)
  count = 0
end
function event()
  local index = count * sysbench.opt.threads + sysbench.tid
  count = count + 1
  key:set("k" .. index)
  number:set(index)
  statement:execute()
end
`;

/** Two nodes of MariaDB Galera that both accept writes, with default options except for the cache size. */
export class GaleraPair implements AsyncDisposable {
  readonly #directory: string;
  readonly #servers: ChildProcess[] = [];

  readonly #spawnOptions: SpawnOptions;

  private constructor(directory: string, spawnOptions: SpawnOptions) {
    this.#directory = directory;
    this.#spawnOptions = spawnOptions;
  }

  /** Undefined when MariaDB, Galera or sysbench is not installed. */
  static async start(directory: string): Promise<GaleraPair | undefined> {
    const install = findProgram('mariadb-install-db');
    const server = findProgram('mariadbd') ?? '/usr/sbin/mariadbd';
    if (install === undefined || findProgram('sysbench') === undefined || ![provider, server].every(existsSync)) {
      return undefined;
    }
    const identity = process.getuid?.() === 0 ? await identityOf(serverUser) : {};
    // That user may have no access to the default folder for temporary files.
    const pair = new GaleraPair(directory, { ...identity, env: { ...process.env, TMPDIR: directory } });
    mkdirSync(directory);
    if (identity.uid !== undefined && identity.gid !== undefined) {
      chownSync(directory, identity.uid, identity.gid);
    }
    const options = ['--no-defaults', '--auth-root-authentication-method=normal', '--skip-test-db'];
    for (const node of [0, 1]) {
      await runProgram(install, [...options, `--datadir=${pair.#folder(node)}`], pair.#spawnOptions);
    }
    const ports = await freePorts(6);
    const first = ports.slice(0, 3);
    const second = ports.slice(3);
    await pair.#startServer(server, 0, first, ['--wsrep-new-cluster', '--wsrep-cluster-address=gcomm://']);
    await pair.#startServer(server, 1, second, [`--wsrep-cluster-address=gcomm://127.0.0.1:${first[0]}`]);
    return pair;
  }

  #folder(node: number): string {
    return path.join(this.#directory, `node${node}`);
  }

  #socket(node: number): string {
    return path.join(this.#folder(node), 'socket');
  }

  async #startServer(program: string, node: number, ports: readonly number[], cluster: string[]): Promise<void> {
    const [group, transfer, state] = ports;
    const addresses = `gmcast.listen_addr=tcp://127.0.0.1:${group};ist.recv_addr=127.0.0.1:${transfer}`;
    const files = [`--datadir=${this.#folder(node)}`, `--socket=${this.#socket(node)}`, '--skip-networking'];
    const required = ['--binlog-format=ROW', '--innodb-autoinc-lock-mode=2', '--innodb-buffer-pool-size=512M'];
    const galera = ['--wsrep-on=ON', `--wsrep-provider=${provider}`, `--wsrep-provider-options=${addresses}`];
    const own = [
      '--wsrep-node-address=127.0.0.1',
      `--wsrep-node-name=node${node}`,
      `--wsrep-sst-receive-address=127.0.0.1:${state}`,
    ];
    const parameters = ['--no-defaults', ...files, ...required, ...galera, ...own, ...cluster];
    this.#servers.push(startChild(program, parameters, { ...this.#spawnOptions, stdio: 'ignore' }));
    await untilReady(`Galera node ${node}`, async () => (await this.#status(node, 'wsrep_ready')) === 'ON');
  }

  async #query(node: number, sql: string): Promise<string> {
    const connection = ['--no-defaults', `--socket=${this.#socket(node)}`, '--user=root', '--skip-column-names'];
    return (await runProgram('mariadb', [...connection, '--batch', '--execute', sql], {})).trim();
  }

  async #status(node: number, name: string): Promise<string | undefined> {
    return (await this.#query(node, `SHOW STATUS LIKE '${name}'`)).split('\t')[1];
  }

  /** Single-row inserts through sysbench with prepared statements, on both nodes. Returns transactions per second. */
  async insertRate(clients: number, seconds: number): Promise<number> {
    await this.#query(0, tableStatements);
    await this.#untilEqual();
    const file = path.join(this.#directory, 'insert.lua');
    writeFileSync(file, script);
    const load = [`--threads=${clients}`, `--time=${Math.ceil(seconds)}`, '--events=0', '--db-driver=mysql'];
    const outputs = await Promise.all(
      [0, 1].map((node) => {
        const connection = [`--mysql-socket=${this.#socket(node)}`, '--mysql-user=root', '--mysql-db=bench'];
        return runProgram('sysbench', [file, ...load, ...connection, 'run'], {});
      }),
    );
    await this.#untilEqual();
    return outputs.reduce((sum, output) => sum + rateIn(output), 0);
  }

  async #untilEqual(): Promise<void> {
    const last = (node: number) => this.#status(node, 'wsrep_last_committed');
    await untilReady('the other Galera node', async () => (await last(0)) === (await last(1)));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const server of this.#servers.toReversed()) {
      server.kill('SIGKILL');
      await exitOf(server);
    }
  }
}

function rateIn(output: string): number {
  const rate = /transactions: +\d+ +\(([\d.]+) per sec/.exec(output)?.[1];
  if (rate === undefined) {
    throw new Error(`sysbench printed no rate:\n${output}`);
  }
  return Number(rate);
}
