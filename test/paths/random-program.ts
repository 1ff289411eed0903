/** Random programs for two connections. A program is the same on every path; any part of it is a program, too. */
import { RandomSource } from '../random-source.ts';
import { functionNames } from './functions.ts';
import type { Side, Step } from './program.ts';
import { quotedNameSteps } from './random-quoted-names.ts';
import { RandomStatements, type Statement } from './random-statements.ts';

const movesPerHalf = 30;

/** More than the reads after which a snapshot is shared, also when two nodes take turns. */
const burstReads = 24;

/** A page leaves the reader processes when one of them has run it quickly, which the first runs are not. */
const burstPages = 8;

export function randomProgram(seed: number): Step[] {
  return new ProgramWriter(seed).write();
}

class ProgramWriter {
  readonly #seed: number;
  readonly #random: RandomSource;
  readonly #statements: RandomStatements;
  readonly #steps: Step[] = [];
  /** What the connections do unless a statement fails. It only makes useful steps likely. */
  readonly #states: ['idle' | 'reading' | 'writing', 'idle' | 'reading' | 'writing'] = ['idle', 'idle'];

  constructor(seed: number) {
    this.#seed = seed;
    this.#random = new RandomSource(seed);
    this.#statements = new RandomStatements(this.#random);
  }

  /** The next seed begins with the primary with which this one ends. */
  write(): Step[] {
    const first = this.#seed % 2 === 0 ? 0 : 1;
    this.#steps.push({ kind: 'switchover', to: first }, { kind: 'begin', on: 0, mode: 'IMMEDIATE' });
    this.#add(0, ...this.#statements.schema());
    this.#steps.push({ kind: 'commit', on: 0 });
    this.#half();
    this.#steps.push({ kind: 'switchover', to: other(first) });
    this.#steps.push(...quotedNameSteps(new RandomSource(this.#seed)));
    this.#half();
    return this.#steps;
  }

  #half(): void {
    for (let count = 0; count < movesPerHalf; count++) {
      this.#move(this.#side());
    }
    for (const on of [0, 1] as const) {
      if (this.#states[on] !== 'idle') {
        this.#end(on);
      }
    }
    this.#burst(this.#side());
  }

  /** Mostly the connection that has the lock: each refused write takes its time limit. */
  #side(): Side {
    const writer = this.#states.indexOf('writing');
    return writer >= 0 && this.#random.chance(0.75) ? (writer as Side) : this.#random.pick([0, 1] as const);
  }

  #move(on: Side): void {
    const statements = this.#statements;
    const isOpen = this.#states[on] !== 'idle';
    const moves: [weight: number, move: () => void][] = [
      [30, () => this.#add(on, statements.write())],
      [12, () => this.#add(on, statements.read())],
      [isOpen ? 14 : 0.5, () => this.#end(on)],
      [isOpen ? 0.5 : 12, () => this.#begin(on)],
      [isOpen ? 10 : 1, () => this.#savepoint(on)],
      [isOpen ? 3 : 0.5, () => this.#orphan(on)],
      [
        5,
        () => this.#add(on, this.#random.chance(0.6) ? statements.note() : statements.write(), statements.lastChange()),
      ],
      [2, () => this.#add(on, statements.lastChange())],
      [5, () => this.#add(on, statements.schemaChange())],
      [4, () => this.#define(on)],
      [9, () => this.#add(on, statements.call())],
      [this.#states.every((state) => state === 'idle') ? 4 : 0, () => this.#contend()],
      [isOpen ? 0 : 1, () => this.#burst(on)],
      [
        isOpen ? 0 : 2,
        () => this.#add(on, { kind: 'write', sql: `PRAGMA foreign_keys = ${this.#random.pick(['ON', 'OFF'])}` }),
      ],
      [1, () => this.#reopen(on)],
    ];
    let left = this.#random.next() * moves.reduce((sum, [weight]) => sum + weight, 0);
    for (const [weight, move] of moves) {
      left -= weight;
      if (left < 0) {
        return move();
      }
    }
  }

  #add(on: Side, ...statements: Statement[]): void {
    for (const statement of statements) {
      this.#steps.push({ ...statement, on });
      if (statement.kind === 'write' && this.#states[on] === 'reading' && this.#states[other(on)] !== 'writing') {
        this.#states[on] = 'writing';
      }
    }
  }

  #begin(on: Side): void {
    const mode = this.#random.pick(['DEFERRED', 'IMMEDIATE'] as const);
    this.#steps.push({ kind: 'begin', on, mode });
    if (mode === 'DEFERRED') {
      this.#states[on] = 'reading';
      this.#add(on, ...(this.#random.chance(0.6) ? [this.#statements.read()] : []));
    } else if (this.#states[other(on)] !== 'writing') {
      this.#states[on] = 'writing';
    }
  }

  /** The ROLLBACK after some COMMITs is that of a program which cleans up after an error. */
  #end(on: Side): void {
    const kinds = this.#random.pick([['commit'], ['commit'], ['commit', 'rollback'], ['rollback']] as const);
    this.#steps.push(...kinds.map((kind) => ({ kind, on })));
    this.#states[on] = 'idle';
  }

  #savepoint(on: Side): void {
    const name = this.#random.pick(['first', 'second']);
    const control = (command: string): Step => ({ kind: 'write', on, sql: `${command} ${name}` });
    if (this.#random.chance(0.8)) {
      this.#steps.push(control('SAVEPOINT'));
      this.#add(on, this.#statements.write());
    }
    const ends = this.#random.pick([[], ['RELEASE'], ['ROLLBACK TO'], ['ROLLBACK TO', 'RELEASE']]);
    this.#steps.push(...ends.map(control));
  }

  #orphan(on: Side): void {
    this.#add(on, this.#statements.orphan());
    if (this.#random.chance(0.7)) {
      this.#steps.push({ kind: 'commit', on });
    }
    this.#add(on, this.#statements.adoption());
    this.#end(on);
  }

  #define(on: Side): void {
    for (const name of functionNames.filter(() => this.#random.chance(0.5))) {
      this.#steps.push({ kind: 'define', on, name });
    }
    this.#add(on, this.#statements.call());
  }

  /** The connection with the short time limit writes while the other one has the lock, and tries again afterwards. */
  #contend(): void {
    const note = this.#statements.note();
    this.#steps.push({ kind: 'begin', on: 0, mode: 'IMMEDIATE' });
    this.#add(0, this.#statements.write());
    this.#add(1, note);
    this.#end(0);
    this.#add(1, note);
  }

  /** Repeats a lookup and a page until they take the fast paths, and again after the other connection has changed their results. */
  #burst(on: Side): void {
    const lookup = this.#statements.lookup();
    const page = this.#statements.page(lookup);
    this.#add(on, ...new Array<Statement>(burstPages).fill(page), ...new Array<Statement>(burstReads).fill(lookup));
    this.#add(other(on), this.#random.chance(0.8) ? this.#statements.sweep(lookup) : this.#statements.schemaChange());
    this.#add(on, lookup, lookup, page);
  }

  #reopen(on: Side): void {
    this.#steps.push({ kind: 'reopen', on });
    this.#states[on] = 'idle';
  }
}

function other(side: Side): Side {
  return side === 0 ? 1 : 0;
}
