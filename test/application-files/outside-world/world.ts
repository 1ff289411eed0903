/** An application with its file, its backup and perhaps a replica, and a model of the notes that they must have. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import type { TestContext } from 'node:test';
import { findFreePorts } from '../../../demo/free-port.ts';
import { rootDatabaseName } from '../../../src/config/interface.ts';
import { quorate } from '../../command-line.ts';
import { adminPassword } from '../../server-process.ts';
import { eventually, until } from '../../until.ts';
import { createTable, insert, kill, replicaSettings, selectNotes, usePlain, Workplace } from '../workplace.ts';
import { Application } from './application.ts';

/** With `link`, the program and its settings are in a release folder, and the file is on another volume if there is one. */
export const setups = ['alone', 'replica', 'bucket', 'root', 'link'] as const;
export type Setup = (typeof setups)[number];

export const fileStates = ['open', 'closed', 'exited', 'killed', 'killed in a commit', 'killed in chunks'] as const;
export type FileState = (typeof fileStates)[number];

/** If the tests run as root, the application has another user, and everything else is done by root. */
const user = process.getuid?.() === 0 ? { uid: 1234, gid: 1234 } : undefined;

const readNotes = `db.prepare("${selectNotes}").pluck().get()`;

/** Kills the program when its log has one complete frame of a transaction, before SQLite commits. The header of a frame is written last. */
const killInWrite = (rows: number) => `let hasFrame = false;
  for (const name of ['writeSync', 'fdatasyncSync']) {
    const original = fs[name];
    fs[name] = (descriptor, ...rest) => {
      const hasRows = name === 'writeSync' && Buffer.from(rest[0]).includes('xxxxxxxx');
      if (hasFrame && (hasRows || name === 'fdatasyncSync')) ${kill};
      hasFrame ||= hasRows;
      return original(descriptor, ...rest);
    };
  }
  db.exec("WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${rows}) INSERT INTO load SELECT printf('%.100000c', 'x') FROM n");
  ${kill}`;

const endings: Record<FileState, string> = {
  open: '0',
  closed: 'db.close(); 0',
  exited: 'process.exit(0)',
  killed: kill,
  'killed in a commit': killInWrite(1),
  'killed in chunks': killInWrite(60),
};

export class World {
  readonly place: Workplace;
  readonly app: Application;
  readonly #replica: Application;
  readonly #isWal: boolean;
  readonly #openedPath: string;
  readonly #name: string;
  readonly #directory: string;
  readonly file: string;
  setup: Setup;
  /** The model: the notes after the last acknowledged write, and the earlier states that the backup has had. */
  notes = '';
  readonly backedUp = new Map<number, string>();
  /** A complete copy of the file from before the last write. */
  older = { file: '', notes: '' };
  #count = 0;

  constructor(
    t: TestContext,
    setup: Setup,
    { isWal, fastPathsOff }: { readonly isWal: boolean; readonly fastPathsOff: string },
  ) {
    t.after(() => Promise.all([this.app.kill(), this.#replica.kill()]));
    this.place = new Workplace(t);
    this.setup = setup;
    this.#isWal = isWal;
    this.#openedPath = this.place.file('data/own/app.db');
    this.file = this.#openedPath;
    if (setup === 'link') {
      const volume = fs.mkdtempSync(
        path.join(fs.existsSync('/dev/shm') ? '/dev/shm' : this.place.root, 'quorate-volume-'),
      );
      t.after(() => fs.rmSync(volume, { recursive: true, force: true }));
      this.file = path.join(volume, 'app.db');
      fs.symlinkSync(this.file, this.#openedPath);
    }
    this.#name = setup === 'root' ? rootDatabaseName('own/app.db') : 'app';
    this.#directory = setup === 'root' ? this.place.file('data/quorate-files') : `${this.#openedPath}-quorate`;
    this.app = new Application({
      cwd: this.place.root,
      env: { ...process.env, QUORATE_FAST_PATHS_OFF: fastPathsOff },
      ...user,
    });
    this.#replica = new Application({ cwd: this.place.root, env: process.env, ...user });
  }

  async start(): Promise<void> {
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    this.writeSettings(this.setup === 'replica' ? { port } : {});
    this.place.file('replica/app.db', { ...replicaSettings(port, adminPassword), 'replication-backoff-max': '200ms' });
    this.giveToUser(this.place.root);
    this.giveToUser(path.dirname(this.file));
    await this.write();
    if (this.setup === 'replica') {
      await this.#replica.run("db = new Database('replica/app.db'); 0");
    }
  }

  writeSettings(more: object = {}): void {
    const bucket = this.setup === 'bucket' && {
      coordinator: 'bucket',
      'bucket-lease': '3s',
      'bucket-must-exist': false,
    };
    const backup = { 'backup-to': this.place.backupUrl, 'backup-interval': '100ms' };
    const settings = {
      ...backup,
      'admin-password': adminPassword,
      'chunk-threshold-bytes': '1MiB',
      ...bucket,
      ...more,
    };
    fs.writeFileSync(`${this.#directory}.json`, JSON.stringify(settings));
  }

  giveToUser(target: string): void {
    if (user !== undefined) {
      execFileSync('chown', ['-R', `${user.uid}:${user.gid}`, target]);
    }
  }

  newPath(): string {
    this.#count += 1;
    return path.join(this.place.root, `scratch-${this.#count}`);
  }

  /** Copies a file without its WAL. Another process does that, because closing a file here would end the locks of a viewer. */
  copy(from = this.file, to = this.newPath()): string {
    execFileSync('cp', [from, to]);
    return to;
  }

  /** Opens the file if necessary, and adds a note to it and to the model. */
  async write(): Promise<void> {
    this.#count += 1;
    const text = `n${this.#count}`;
    const mode = `db.pragma('journal_mode = ${this.#isWal ? 'WAL' : 'DELETE'}')`;
    await this.app.run(`if (!db?.open) { db = new Database('${this.#openedPath}'); ${mode} }
      db.transaction(() => db.exec("CREATE TABLE IF NOT EXISTS load (v); DELETE FROM load; ${insert(text)}")).immediate(); 0`);
    this.notes = withNote(this.notes, text);
  }

  async leaveFile(state: FileState): Promise<void> {
    await until(
      'a checkpoint is complete',
      async () => (await this.app.run("db.pragma('wal_checkpoint')[0].busy")) === 0,
    );
    this.older = { file: this.copy(), notes: this.notes };
    assert.equal(usePlain(this.older.file), this.notes, 'a copy after a checkpoint is complete');
    await this.write();
    if (!this.#isWal) {
      assert.equal(usePlain(this.copy()), this.notes, 'a copy after a commit is complete');
    }
    await this.checkCopies();
    await this.app.run(endings[state]);
    if (state === 'closed' || state === 'exited') {
      assert.equal(usePlain(this.copy()), this.notes, 'a copy of the closed file is complete');
    }
    this.app.takePrinted();
  }

  /** Restores the backup on another machine. Returns the notes, or the reason of a failure. */
  async restore(txId?: number): Promise<string> {
    const machine = this.newPath();
    const isWholeRoot = this.#name !== 'app' && txId === undefined;
    const point = txId === undefined ? [] : ['--to-tx', `${txId}`];
    const what = isWholeRoot ? ['--all'] : [this.#name, ...point, '--as', 'app'];
    const directory = path.join(machine, isWholeRoot ? 'quorate-files' : 'own/app.db-quorate');
    const { stderr } = await quorate(['restore', ...what, '--from', this.place.backupUrl, '--data-dir', directory]);
    const file = path.join(machine, 'own/app.db');
    return fs.existsSync(file) ? usePlain(file, createTable) : `not restored: ${stderr}`;
  }

  /** The program, its file, the backup and the replica all have the notes of the model. */
  async checkCopies(): Promise<void> {
    assert.equal(await this.app.run(readNotes), this.notes);
    assert.equal(usePlain(this.file), this.notes);
    await eventually(
      () => this.restore(),
      (notes) => notes === this.notes,
    );
    using plain = new DatabaseSync(this.file);
    this.backedUp.set(Number(plain.prepare('SELECT tx_id FROM _quorate_state').get()?.['tx_id']), this.notes);
    if (this.setup === 'replica') {
      await eventually(
        () => this.#replica.run(readNotes).catch(String),
        (notes) => notes === this.notes,
      );
    }
  }

  /** Checks that the replica still has a state after a restart, which removes what it does not keep. */
  async checkReplicaKeeps(notes: string): Promise<void> {
    await this.#replica.run("db.close(); db = new Database('replica/app.db'); 0");
    const saved = fs.globSync(`${this.place.file('replica/app.db')}-quorate/databases/app/saved/*/data.sqlite`);
    assert.ok(
      saved.some((file) => usePlain(file, createTable) === notes),
      `the replica has lost ${notes}`,
    );
  }

  /** A restored database is another one, which its former replica reports. */
  async replaceReplica(): Promise<void> {
    await until('the replica reports it', async () =>
      /WRONG_DATABASE/.test(JSON.stringify(await this.#replica.run('db.health()'))),
    );
    await this.#replica.run(`db.close(); fs.rmSync('replica/app.db'); fs.rmSync('replica/app.db-quorate', { recursive: true });
      db = new Database('replica/app.db'); 0`);
  }

  /** What an administrator does when the file is refused. */
  async restoreInPlace(): Promise<void> {
    await this.app.run('process.exit(0)');
    const directory = this.setup === 'link' ? `${this.file}-quorate` : this.#directory;
    const places = ['--from', this.place.backupUrl, '--data-dir', directory];
    const { exitCode, stderr } = await quorate(['restore', this.#name, ...places, '--as', this.#name, '--yes']);
    assert.equal(exitCode, 0, stderr);
  }
}

export function withNote(notes: string, text: string): string {
  return notes === '' ? text : `${notes},${text}`;
}
