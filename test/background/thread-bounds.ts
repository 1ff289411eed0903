/** Compares the threads and child processes of running servers with the bounds that ARCHITECTURE.md gives. Only for Linux. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { runInNewContext } from 'node:vm';
import { processTree } from '../../bench/nodes/process-memory.ts';

interface Row {
  readonly name: string;
  readonly files: readonly string[];
  readonly bound: number;
  readonly isProcess: boolean;
}

/** Linux shortens the names of threads to so many characters. */
const maxNameLength = 15;

export function documentedBounds(): Row[] {
  const page = readFileSync(new URL('../../ARCHITECTURE.md', import.meta.url), 'utf8');
  const [, table = ''] = /\| name \| started by \| bound \| purpose \|\n[-|]+\n(.*?)\n\n/s.exec(page) ?? [];
  const context = { cores: availableParallelism(), max: Math.max };
  return table.split('\n').map((line) => {
    const [, name = '', files = '', bound = '', purpose = ''] = line.replaceAll('`', '').split(/ ?\| ?/);
    const isProcess = name.endsWith('processes') || purpose.startsWith('processes:');
    return { name, files: files.split(', '), bound: runInNewContext(bound, context), isProcess };
  });
}

function threadNames(processId: number): string[] {
  return readdirSync(`/proc/${processId}/task`).flatMap((thread) => {
    try {
      return readFileSync(`/proc/${processId}/task/${thread}/comm`, 'utf8').trim();
    } catch {
      // The thread has just ended.
      return [];
    }
  });
}

/** Keeps the highest numbers of threads and processes that any of the watched servers has had. */
export class ThreadWatch implements Disposable {
  readonly #rows = documentedBounds();
  readonly #most = new Map<string, number>();
  readonly #timer: NodeJS.Timeout;

  constructor(processIds: readonly number[]) {
    this.#timer = setInterval(() => {
      for (const processId of processIds) {
        this.#sample(processId);
      }
    }, 100);
  }

  #sample(processId: number): void {
    const threads = threadNames(processId);
    const rowOf = (thread: string) =>
      this.#rows.find(({ name }) => thread.startsWith(name.slice(0, maxNameLength)))?.name ??
      (thread.startsWith('quorate ') && thread !== 'quorate server' ? 'slots' : undefined);
    for (const [name, group] of Map.groupBy(threads, rowOf)) {
      this.#note(name ?? 'unnamed', group.length);
    }
    this.#note('threads', threads.length);
    this.#note('processes', processTree(processId).length - 1);
  }

  #note(name: string, count: number): void {
    this.#most.set(name, Math.max(count, this.most(name)));
  }

  /** @param name of a row of the table; `threads` or `processes` for all of them */
  most(name: string): number {
    return this.#most.get(name) ?? 0;
  }

  assertWithinBounds(): void {
    const sum = (rows: readonly Row[]) => rows.reduce((total, { bound }) => total + bound, 0);
    const limits = [
      ...this.#rows,
      { name: 'threads', bound: sum(this.#rows.filter(({ isProcess }) => !isProcess)) },
      { name: 'processes', bound: sum(this.#rows.filter(({ isProcess, name }) => isProcess || name === 'slots')) },
    ];
    assert.ok(this.most('threads') > 0);
    for (const { name, bound } of limits) {
      assert.ok(this.most(name) <= bound, `${name}: ${this.most(name)} are more than ${bound}`);
    }
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }
}
