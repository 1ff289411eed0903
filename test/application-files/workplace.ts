/** A directory in which programs use application files: in this process, in others, and with plain SQLite. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, globSync, mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import type { TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import type Adapter from 'quorate/better-sqlite3';
import { quorate } from '../command-line.ts';
import { adapter } from '../program.ts';

export const Database: typeof Adapter = (await import(adapter)).default;

export const createTable = 'CREATE TABLE IF NOT EXISTS note (text)';
export const selectNotes = "SELECT ifnull(group_concat(text), '') AS notes FROM note";
export const kill = "process.kill(process.pid, 'SIGKILL')";

export const insert = (text: string) => `${createTable}; INSERT INTO note VALUES ('${text}')`;

/** Opens a file through Quorate, runs SQL, closes it, and returns its notes. */
export function use(file: string, sql = ''): string {
  const db = new Database(file);
  try {
    return db.exec(sql).prepare(selectNotes).pluck().get() as string;
  } finally {
    db.close();
  }
}

/** The same with plain SQLite. */
export function usePlain(file: string, sql = ''): string {
  using db = new DatabaseSync(file, { timeout: 60_000 });
  db.exec(sql);
  return db.prepare(selectNotes).get()?.['notes'] as string;
}

export interface ProgramOptions {
  readonly env?: Record<string, string>;
  /** Node.js with its arguments, and the module that has the class `Database`. */
  readonly node?: readonly string[];
  readonly from?: string;
}

export const thisNode = [process.execPath, ...process.execArgv.filter((arg) => arg.startsWith('--conditions'))];

export class Workplace {
  readonly root = realpathSync(mkdtempSync(path.join(os.tmpdir(), 'quorate-files-')));
  readonly backupUrl = pathToFileURL(path.join(this.root, 'backups')).href;
  #count = 0;

  constructor(t: TestContext) {
    t.after(() => rmSync(this.root, { recursive: true }));
  }

  /** The path of a file whose directory exists. */
  file(name = 'app.db', settings?: object): string {
    const file = path.join(this.root, name);
    mkdirSync(path.dirname(file), { recursive: true });
    if (settings !== undefined) {
      writeFileSync(`${file}-quorate.json`, JSON.stringify(settings));
    }
    return file;
  }

  /** Copies a directory as an image of its disk does, which nothing tells from the original. */
  clone(from: string, to: string): void {
    const target = this.file(to);
    cpSync(this.file(from), target, { recursive: true, filter: (name) => !name.endsWith('processes') });
    for (const record of globSync(`${target}/**/backup-owner.json`)) {
      rmSync(record);
    }
  }

  /** Runs a program that has `Database` and `fs`, in this directory. */
  run(code: string, { env, node = thisNode, from = import.meta.resolve(adapter) }: ProgramOptions = {}) {
    this.#count += 1;
    const script = this.file(`programs/${this.#count}.mjs`);
    writeFileSync(script, `import fs from 'node:fs'; import Database from '${from}';\n${code}`);
    const [program = '', ...args] = node;
    return new Promise<{ stdout: string; stderr: string; end: unknown }>((resolve) => {
      execFile(
        program,
        [...args, script],
        { cwd: this.root, env: { ...process.env, ...env } },
        (error, stdout, stderr) => resolve({ stdout: stdout.trim(), stderr, end: error?.signal ?? error?.code ?? 0 }),
      );
    });
  }

  /** Restores the backup of `app.db` on another machine, and returns the path of the file there. */
  async restore(...flags: string[]): Promise<string> {
    this.#count += 1;
    const file = this.file(`restored-${this.#count}/app.db`);
    const { exitCode, stderr } = await quorate([
      'restore',
      'app',
      '--from',
      this.backupUrl,
      '--data-dir',
      `${file}-quorate`,
      ...flags,
    ]);
    assert.equal(exitCode, 0, stderr);
    return file;
  }
}

export function replicaSettings(port: number, password: string) {
  return {
    'replication-primary-host': '127.0.0.1',
    'replication-primary-port': port,
    'replication-primary-username': 'admin',
    'replication-primary-password': password,
  };
}
