/** What one database must contain, and the checks of its copies, its consumer, its publication and its backup. */
import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { isDeepStrictEqual } from 'node:util';
import { asQuorateError } from '../../../src/errors/interface.ts';
import { eventually, patienceMs } from '../../until.ts';
import { type PlacedFleet, snapshotSeedBytes } from './placed-fleet.ts';

/** The errors of a request during a failover or a move. */
const passingError = /UNAVAILABLE|COMMIT_IN_DOUBT|LEASE_LOST/;

interface Row {
  readonly id: number;
  readonly txId: number;
}

interface ChangeEvent {
  readonly changes?: readonly { readonly after: { readonly id: number } }[];
}

/** No id is used twice under one name, so a row shows to which of its databases it belongs. */
export class Tenant {
  readonly name: string;
  /** Undefined without a restriction. */
  zones: readonly string[] | undefined;
  /** The node that has its publication. */
  publisher: string | undefined;
  readonly #fleet: PlacedFleet;
  #rows: Row[] = [];
  #nextId = 1;
  /** The ids that the consumer has yet to read. */
  readonly #unread = new Set<number>();
  /** The backup must have each transaction after this one. */
  #backupStartTxId = 0;

  constructor(fleet: PlacedFleet, name: string) {
    this.#fleet = fleet;
    this.name = name;
  }

  get #ids(): number[] {
    return this.#rows.map(({ id }) => id);
  }

  get #lastTxId(): number {
    return this.#rows.at(-1)?.txId ?? 0;
  }

  /** The running nodes that have a complete copy. */
  async holders(): Promise<string[]> {
    const { members } = await this.#fleet.cluster.group(this.name);
    return this.#fleet.running.filter((node) => members.some(({ name, learner }) => name === node && !learner));
  }

  async create(node: string, zones: readonly string[]): Promise<void> {
    await this.#fleet.run(node, `database create ${this.name} --zones ${zones}`);
    this.zones = zones;
    this.#rows = [];
    await this.#execute(node, 'CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY)');
    await this.#execute(node, 'CREATE TABLE IF NOT EXISTS cache (id INTEGER PRIMARY KEY, content)');
    await this.#beginHistory(node);
  }

  /** Replaces the database by an early state, which lacks rows that a node that is away may have. */
  async restore(node: string): Promise<void> {
    await this.checkBackup();
    this.#rows = this.#rows.filter(({ txId }) => txId <= this.#backupStartTxId);
    await this.#fleet.run(node, `restore ${this.name} --to-tx ${this.#backupStartTxId} --as ${this.name} --yes`);
    await this.#fleet.run(node, `consumer forget ${this.name} mail`);
    await this.#beginHistory(node);
  }

  async #beginHistory(node: string): Promise<void> {
    this.#unread.clear();
    await this.consume(node);
    await this.write(node);
    this.#backupStartTxId = await this.#awaitBackup();
    await this.write(node);
    await this.write(node);
  }

  /** The statement is repeated after a failover, so it must be idempotent. */
  #execute(node: string, sql: string): Promise<number> {
    return patiently(() => this.#fleet.cluster.server(node).execute(this.name, sql));
  }

  async write(node: string): Promise<void> {
    const id = this.#nextId++;
    this.#rows.push({ id, txId: await this.#execute(node, `REPLACE INTO item VALUES (${id})`) });
    this.#unread.add(id);
  }

  /** Makes the log larger than the file, so that new copies begin with a snapshot. */
  async growLog(node: string): Promise<void> {
    for (let count = 0; count < 6; count += 1) {
      await this.#execute(node, `REPLACE INTO cache VALUES (1, randomblob(${snapshotSeedBytes / 4}))`);
    }
  }

  /** Lets the named consumer continue until it has all rows, and confirms them. */
  async consume(node: string): Promise<void> {
    const url = `${this.#fleet.cluster.server(node).httpUrl}/v1/changes/${this.name}?consumer=mail`;
    const request = {
      headers: { authorization: `Bearer ${this.#fleet.token}` },
      signal: AbortSignal.timeout(patienceMs),
    };
    this.#fleet.trace(`on ${node}: the consumer of ${this.name} expects [${[...this.#unread]}]`);
    await patiently(async () => {
      const token = await this.#readChanges(await fetch(`${url}&tables=item`, request));
      const confirmation = await fetch(`${url}&after=${token}`, { ...request, method: 'POST' });
      assert.ok(confirmation.ok, await confirmation.text());
    });
  }

  /** Returns the token after the last unread row. */
  async #readChanges(response: Response): Promise<string> {
    assert.ok(response.ok && response.body, response.ok ? '' : await response.text());
    await using input = Readable.fromWeb(response.body);
    let token = '';
    for await (const line of createInterface({ input }).on('error', () => {})) {
      token = line.startsWith('id: ') ? line.slice('id: '.length) : token;
      if (line.startsWith('data: {')) {
        assert.doesNotMatch(line, /"code":/, `the consumer of ${this.name} got ${line}`);
        this.#process(JSON.parse(line.slice('data: '.length)));
      } else if (line === '' && token !== '' && this.#unread.size === 0) {
        return token;
      }
    }
    assert.fail(`the change stream of ${this.name} has ended without an error`);
  }

  /** A change may be delivered again, but none may be skipped. */
  #process({ changes = [] }: ChangeEvent): void {
    for (const { after } of changes) {
      assert.ok(this.#ids.includes(after.id), `the consumer of ${this.name} got the deleted row ${after.id}`);
      assert.ok(after.id <= Math.min(...this.#unread), `the consumer of ${this.name} missed rows before ${after.id}`);
      this.#unread.delete(after.id);
    }
  }

  /** A node may lag or refuse for a while, but none of its answers may have a deleted row. */
  async checkRows(node: string, database = this.name): Promise<void> {
    const read = async () => {
      const rows = await this.#fleet.cluster.server(node).query(database, 'SELECT id FROM item ORDER BY id');
      const ids = rows.map(([id]) => Number(id));
      const deleted = ids.filter((id) => !this.#ids.includes(id));
      assert.deepEqual(deleted, [], `${node} serves the deleted rows ${deleted} of ${database}`);
      return { node, database, ids };
    };
    await eventually(
      () => patiently(read),
      ({ ids }) => isDeepStrictEqual(ids, this.#ids),
    );
  }

  /** Waits until three nodes have the database, all in its zones, and no other has its files. */
  async checkCopies(): Promise<void> {
    const fleet = this.#fleet;
    const look = async () => ({
      database: this.name,
      holders: await this.holders(),
      withFiles: fleet.running.filter((node) => fleet.hasFolder(node, this.name)),
    });
    const { holders } = await eventually(
      look,
      (found) => found.holders.length === 3 && isDeepStrictEqual(found.holders, found.withFiles),
    );
    const outside = holders.filter((node) => this.zones?.includes(node) === false);
    assert.deepEqual(outside, [], `${this.name} has copies outside its zones, on ${outside}`);
  }

  /** Returns the last transaction in the backup, when that has all rows. */
  async #awaitBackup(): Promise<number> {
    const lastTxIdOn = async (node: string) => {
      const { backups } = await this.#fleet.cluster.server(node).database(this.name);
      return backups[0]?.restorable?.lastTxId ?? 0;
    };
    const look = async () => Math.max(...(await Promise.all((await this.holders()).map(lastTxIdOn))));
    return await eventually(look, (txId) => txId >= this.#lastTxId);
  }

  async checkBackup(): Promise<void> {
    await this.#awaitBackup();
    const { stdout, stderr } = await this.#fleet.readBackup(`log ${this.name}`);
    const stored = new Set(stdout.split('\n').map((line) => line && JSON.parse(line).txId));
    for (let txId = this.#backupStartTxId + 1; txId <= this.#lastTxId; txId += 1) {
      assert.ok(stored.has(txId), `the backup of ${this.name} lacks transaction ${txId} ${stderr}`);
    }
  }
}

/** Repeats a request while a failover or a move interrupts it. */
async function patiently<T>(request: () => Promise<T>): Promise<T> {
  const attempt = async () => {
    try {
      return { result: await request() };
    } catch (error) {
      const { code, message } = asQuorateError(error);
      if (!passingError.test(`${code} ${message}`)) {
        throw error;
      }
      return { message };
    }
  };
  return (await eventually(attempt, (outcome) => 'result' in outcome)).result as T;
}
