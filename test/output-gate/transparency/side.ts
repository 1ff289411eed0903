/** A scenario has two sides, the program and its peer. Each runs in its own process, and records what it sees. */
import type { EventEmitter } from 'node:events';
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { patienceMs, within } from '../../until.ts';
import { Mailbox } from './mailbox.ts';
import type { Choices, Plan } from './plans.ts';

/** A side that takes longer hangs. It then still has time to report, before the other side loses patience. */
const hangMs = patienceMs / 2;

export interface Scenario {
  readonly choices?: Choices;
  program(side: Side): Promise<void>;
  peer(side: Side): Promise<void>;
}

export interface Report {
  /** Events by subject. Only events of one subject have an order that no network can change. */
  readonly events: Record<string, string[]>;
  readonly failure?: string;
}

/** What all plans of a process have in common. */
export interface Surroundings {
  readonly name: 'program' | 'peer';
  readonly folder: string;
  readonly tls: { readonly cert: string; readonly key: string; readonly ca: string };
  /** Writes to the database. A peer has none. */
  readonly commit: () => void;
}

export class Side {
  readonly plan: Plan;
  readonly name: Surroundings['name'];
  readonly tls: Surroundings['tls'];
  readonly commit: () => void;
  /** Only the two sides of this plan use it. */
  readonly folder: string;
  readonly #mailbox: Mailbox;
  readonly #events: Report['events'] = {};
  readonly #cleanups: (() => unknown)[] = [];
  readonly #failed = Promise.withResolvers<never>();
  readonly #ended = new AbortController();

  constructor(plan: Plan, { name, folder, tls, commit }: Surroundings) {
    this.plan = plan;
    this.name = name;
    this.tls = tls;
    this.commit = commit;
    this.folder = path.join(folder, `${plan.seed}-${plan.contentSeed}`);
    this.#mailbox = new Mailbox(this.folder);
  }

  get isServer(): boolean {
    return (this.name === 'program') === (this.plan.programIs === 'server');
  }

  /** Plays this side, and returns the reports of both. */
  async play(scenario: Scenario): Promise<Record<Side['name'], Report>> {
    mkdirSync(this.folder, { recursive: true });
    const failure = await within(hangMs, Promise.race([scenario[this.name](this), this.#failed.promise])).then(
      () => undefined,
      (error) => String(error),
    );
    this.tell(`report of ${this.name}`, { events: this.#events, failure });
    try {
      return { program: await this.hear('report of program'), peer: await this.hear('report of peer') };
    } finally {
      this.#ended.abort();
      for (const cleanup of this.#cleanups) {
        cleanup();
      }
    }
  }

  /** Sends a message to the other side, past the gate. */
  tell(name: string, value?: unknown): void {
    this.#mailbox.post(name, value);
  }

  hear<Value>(name: string): Promise<Value> {
    return this.#mailbox.receive(name, this.#ended.signal);
  }

  note(subject: string, event: string): void {
    this.#events[subject] ??= [];
    this.#events[subject].push(event);
  }

  /** Notes events with their arguments, and resolves after 'close'. */
  watch(subject: string, emitter: EventEmitter, names: readonly string[]): Promise<void> {
    for (const name of [...names, 'close']) {
      emitter.on(name, (...values) => this.note(subject, [name, ...values.map(describe)].join(' ').trim()));
    }
    return new Promise((resolve) => emitter.once('close', () => resolve()));
  }

  /** Lets work go on in the background. If it fails, so does this side. */
  spawn(work: Promise<unknown>): void {
    work.catch(this.#failed.reject);
  }

  /** Runs when both sides have reported. */
  defer(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup);
  }
}

/** The kernel reports a reset with either code, depending on whether a read or a write meets it first. */
function describe(value: unknown): string {
  if (value instanceof Error) {
    return String(Reflect.get(value, 'code') ?? value.message).replace('EPIPE', 'ECONNRESET');
  }
  return typeof value === 'object' ? '' : String(value ?? '');
}
