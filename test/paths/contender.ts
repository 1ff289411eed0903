/**
 * One side of the test of read-your-writes, as a thread or a process: `contender.ts OPTIONS`, with the options as JSON. The writer counts up
 * a row, and announces each number when its write has returned. The reader reads in a loop, and answers each announcement.
 */
import { openSync, readSync, writeSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { parentPort } from 'node:worker_threads';
import { Adapter, Quorate } from './packages.ts';

export interface ContenderOptions {
  readonly role: 'reader' | 'writer';
  readonly api: 'adapter' | 'library';
  /** Has the database, and the file `turns` with two bytes. */
  readonly folder: string;
  readonly writes: number;
}

/** What the reader has seen. */
export interface Tally {
  /** Writes that it has checked. */
  checked: number;
  /** The first write that a later read has missed. */
  stale?: { readonly written: number; readonly read: number };
}

interface Counter {
  read(): number;
  write(value: number): unknown;
  close(): unknown;
}

const create =
  'CREATE TABLE IF NOT EXISTS counter (id INTEGER PRIMARY KEY, n); INSERT OR IGNORE INTO counter VALUES (1, 0)';
const select = 'SELECT n FROM counter WHERE id = 1';
const update = 'UPDATE counter SET n = ? WHERE id = 1';

async function openCounter({ api, folder }: ContenderOptions): Promise<Counter> {
  if (api === 'adapter') {
    const db = new Adapter(path.join(folder, 'app.db'), { timeout: 120_000 }).exec(create);
    const read = db.prepare<[], number>(select).pluck();
    const write = db.prepare(update);
    return { read: () => read.get() as number, write: (value) => write.run(value), close: () => db.close() };
  }
  const node = await Quorate.open({ directory: path.join(folder, 'data') });
  const db = await node.openOrCreate('app');
  await db.exec(create);
  return {
    read: () => db.getSync<{ n: number }>(select)?.n as number,
    write: (value) => db.run(update, [value]),
    close: () => node.close(),
  };
}

/** Processes share no memory, so each side has a byte of a file for the last number that it has reached. They differ by at most one. */
class Turns {
  readonly #file: number;
  readonly #own: number;
  readonly #byte = new Uint8Array(1);

  constructor({ folder, role }: ContenderOptions) {
    this.#file = openSync(path.join(folder, 'turns'), 'r+');
    this.#own = role === 'writer' ? 0 : 1;
  }

  announce(number: number): void {
    this.#byte[0] = number;
    writeSync(this.#file, this.#byte, 0, 1, this.#own);
  }

  hasOtherReached(number: number): boolean {
    readSync(this.#file, this.#byte, 0, 1, 1 - this.#own);
    return this.#byte[0] === number % 256;
  }
}

const parentId = parentPort === null ? process.ppid : process.pid;
const never = new Int32Array(new SharedArrayBuffer(4));

/** A loop that has spun for so many rounds yields its core, which the other side may need. */
function yieldAfter(rounds: number, round: number): void {
  if (round % rounds === 0) {
    Atomics.wait(never, 0, 0, 0.02);
    // These loops never see the event that their test has ended, so they ask. This throws then.
    process.kill(parentId, 0);
  }
}

async function write(counter: Counter, turns: Turns, writes: number): Promise<void> {
  for (let number = 1; number <= writes; number++) {
    await counter.write(number);
    turns.announce(number);
    for (let round = 1; !turns.hasOtherReached(number); round++) {
      yieldAfter(20, round);
    }
  }
}

/** Never returns to the event loop, which would end a shared snapshot. */
function read(counter: Counter, turns: Turns, writes: number): Tally {
  for (let written = 1; written <= writes; written++) {
    for (let round = 1; !turns.hasOtherReached(written); round++) {
      counter.read();
      yieldAfter(40, round);
    }
    const found = counter.read();
    if (found !== written) {
      return { checked: written, stale: { written, read: found } };
    }
    turns.announce(written);
  }
  return { checked: writes };
}

/** Tells the test, and waits for its word. */
async function report(message: unknown): Promise<void> {
  const answered = new Promise((resolve) => (parentPort ?? process).once('message', resolve));
  parentPort === null ? process.send?.(message) : parentPort.postMessage(message);
  await answered;
}

const options = JSON.parse(process.argv.at(-1) ?? '') as ContenderOptions;
const counter = await openCounter(options);
const turns = new Turns(options);
await report('ready');
await report(
  options.role === 'reader'
    ? read(counter, turns, options.writes)
    : ((await write(counter, turns, options.writes)) ?? 'done'),
);
await counter.close();
await report('closed');
