/** docs/production.md and the same with another etcd, as a reader follows them on three machines. */

import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { findFreePorts } from '../demo/free-port.ts';
import { untilEtcdHasEnded } from './cluster/etcd-end.ts';
import { etcdMissing } from './coordinators/etcd-cluster.ts';
import { type Block, readPage, Sandbox } from './docs-page.ts';

/** Other systems than Linux have no 127.0.0.2 until it is set up. */
const clusterMissing = process.platform === 'linux' ? etcdMissing : 'three machines on one need the addresses of Linux';

test('docs/production.md leads to a cluster of three machines, and replaces one', {
  skip: clusterMissing,
}, async (t) => {
  const { members, leader } = await follow(t, 'production.md');
  assert.equal(members.find(({ nodeId }) => nodeId === leader)?.name, 'two');
});

test('docs/coordinators.md leads to the same with an etcd of the reader', { skip: clusterMissing }, async (t) => {
  await follow(t, 'coordinators.md');
});

interface Group {
  readonly members: readonly { readonly nodeId: string; readonly name: string }[];
  readonly leader: string;
}

/** Does what a page says, and returns the group of its database, which has all machines. */
async function follow(t: TestContext, name: string): Promise<Group> {
  const page = await readPage(name);
  const [client = 0, peer = 0] = await findFreePorts('127.0.0.1', [0, 0]);
  const etcd = { QUORATE_ETCD_CLIENT_PORT: String(client), QUORATE_ETCD_PEER_PORT: String(peer) };
  const cluster = new Cluster(t, { ...page.env, ...etcd });
  for (const block of page.blocks.filter(({ marks }) => marks.length > 0)) {
    await cluster.follow(block);
  }
  const [group] = JSON.parse(cluster.run('one', 'quorate group list shop --json')) as [Group];
  assert.deepEqual(group.members.map((member) => member.name).sort(), ['one', 'three', 'two']);
  // The reader has logged in to one machine, and commands reach the others with that login.
  assert.match(cluster.run('one', 'quorate repair shop --trust two --dry-run'), /two passes the integrity check/);
  return group;
}

interface Machine {
  readonly name: string;
  readonly address: string;
  /** Stands for the root of its file system. */
  readonly folder: string;
  /** What it runs, by the name of the program. */
  readonly running: Map<string, ChildProcess>;
}

/** Three machines on this one: each has an address of the loopback, and folders of its own for /etc and /var. */
class Cluster {
  readonly #sandbox: Sandbox;
  readonly #ports: NodeJS.ProcessEnv;
  readonly #machines: readonly Machine[];
  /** Config files by their names, the same on each machine. */
  readonly #configs = new Map<string, object>();

  constructor(t: TestContext, ports: NodeJS.ProcessEnv) {
    this.#sandbox = new Sandbox(t);
    this.#ports = ports;
    this.#machines = ['one', 'two', 'three'].map((name, index) => {
      const address = `127.0.0.${index + 1}`;
      const folder = path.join(this.#sandbox.root, address);
      mkdirSync(path.join(folder, 'etc', 'quorate'), { recursive: true });
      return { name, address, folder, running: new Map() };
    });
    const target = `${this.#sandbox.root}/$(echo "$3" | sed 's/.*@//; s/://')`;
    this.#sandbox.addProgram('scp', `cp -r "$2" "${target}"`);
  }

  /** Does on its machines what a block says: a file, a command, or one that goes on. */
  async follow({ language, marks, text }: Block): Promise<void> {
    const [file = ''] = marks;
    if (language === 'json') {
      // The page shows what is added.
      this.#configs.set(file, { ...this.#configs.get(file), ...JSON.parse(text) });
      return;
    }
    const names = this.#machines.map(({ name }) => name).filter((name) => marks.includes(name));
    if (marks.includes('background')) {
      // Members of etcd are ready when most of them have started.
      await Promise.all(names.map((name) => this.#start(name, text, marks.includes('new'))));
    } else {
      if (text.includes('quorate switchover')) {
        // A reader is slower than the members, which still copy the data.
        this.run('one', `while quorate group list --json | grep -q '"learner":true'; do sleep 0.1; done`);
      }
      for (const name of names) {
        this.run(name, text);
      }
    }
  }

  run(name: string, script: string): string {
    const machine = this.#machine(name);
    return this.#sandbox.run(localized(script, machine), this.#environment(machine));
  }

  /** Starts a program in place of the one of its name that the machine runs. @param isNew whether it is another machine now */
  async #start(name: string, script: string, isNew: boolean): Promise<void> {
    const machine = this.#machine(name);
    const program = script.split(' ', 1)[0] as string;
    const before = machine.running.get(program);
    if (before !== undefined) {
      await this.#sandbox.stop(before, isNew ? 'SIGKILL' : 'SIGTERM');
    }
    if (isNew) {
      const dataFolder = path.join(machine.folder, 'var', 'lib', 'quorate');
      await untilEtcdHasEnded(dataFolder);
      rmSync(dataFolder, { recursive: true });
    }
    for (const [file, config] of this.#configs) {
      writeFileSync(path.join(machine.folder, file), localized(JSON.stringify(config), machine));
    }
    const env = { ...this.#environment(machine), QUORATE_JOIN_TOKEN: script.includes('join') ? this.#token() : '' };
    const child = await this.#sandbox.start(localized(script, machine), env);
    machine.running.set(program, child);
  }

  /** What the reader pastes. */
  #token(): string {
    const folder = '/var/lib/quorate/cluster';
    const login = `quorate login admin --password-file ${folder}/admin-password --tls-ca ${folder}/ca.crt`;
    return this.run('one', `${login} >/dev/null\nquorate cluster token`);
  }

  #machine(name: string): Machine {
    return this.#machines.find((machine) => machine.name === name) as Machine;
  }

  #environment({ name, address, folder }: Machine): NodeJS.ProcessEnv {
    return this.#sandbox.environment({
      ...this.#ports,
      NAME: name,
      IP: address,
      QUORATE_NODE_NAME: name,
      // Commands of a machine find its server on 127.0.0.1.
      QUORATE_HOST: address,
      QUORATE_ADDRESS: address,
      XDG_CONFIG_HOME: path.join(folder, 'config'),
      // On a busy machine no primary is replaced but by the commands of the page.
      QUORATE_LEASE: '20s',
      QUORATE_BACKUP_TO: pathToFileURL(path.join(this.#sandbox.root, 'backups')).href,
    });
  }
}

/** What a machine reads where the page names files and addresses. */
function localized(text: string, { address, folder }: Machine): string {
  return text
    .replaceAll('"0.0.0.0"', `"${address}"`)
    .replaceAll('10.0.0.', '127.0.0.')
    .replaceAll(/(?<![:\w])\/(etc|var\/lib)\/quorate/g, `${folder}/$1/quorate`);
}
