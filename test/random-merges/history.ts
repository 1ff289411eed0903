/** Random histories of a hub and two members. A history is plain data, and any part of it is a history again. */
import { RandomSource } from '../random-source.ts';
import { type MigrationPlan, migrationKinds } from './migrations.ts';
import type { Action, ActionKind } from './statements.ts';
import { type KeyKind, randomSchema, type Schema } from './tables.ts';

export const members = ['berlin', 'paris'] as const;

export type MemberName = (typeof members)[number];
export type NodeName = 'hub' | MemberName;

/** `push` sends one transaction, `take` fetches the hub's rows, and `exchange` sends all and then fetches. */
export interface Contact {
  readonly kind: 'push' | 'take' | 'exchange';
  readonly member: MemberName;
  /** Whether what the member sends takes seconds to arrive. */
  readonly isSlow: boolean;
}

export type Step =
  | Contact
  | { readonly kind: 'write'; readonly node: NodeName; readonly actions: readonly Action[] }
  | { readonly kind: 'migrate'; readonly plan: MigrationPlan }
  | { readonly kind: 'restart'; readonly node: NodeName }
  | { readonly kind: 'copy' | 'restore'; readonly member: MemberName };

export interface History {
  readonly schema: Schema;
  /** How far the clock of each member is ahead. */
  readonly clockErrorsMs: Readonly<Record<MemberName, number>>;
  /** What happens on the hub before the members join. */
  readonly prelude: readonly Step[];
  readonly steps: readonly Step[];
}

export interface HistoryOptions {
  readonly steps?: number;
  /** Real servers cannot be told to send single transactions, or only to fetch. */
  readonly contacts?: readonly Contact['kind'][];
  readonly keys?: readonly KeyKind[] | undefined;
  /** Without this, the seed chooses some. */
  readonly troubles?: readonly Trouble[] | undefined;
}

const troubles = { migrations: 0.5, restarts: 0.2, restores: 0.15, 'slow lines': 0.2, 'wrong clocks': 0.2 };

export type Trouble = keyof typeof troubles;

const actionKinds: readonly ActionKind[] = [
  ...(['insert', 'insert', 'insert', 'update', 'update', 'update', 'delete', 'delete'] as const),
  ...(['replace', 'upsert', 'update all', 'change key', 'change key'] as const),
];

export function randomHistory(seed: number, options: HistoryOptions = {}): History {
  return new HistoryWriter(seed, options).history();
}

/** Each history has only some kinds of actions and troubles, so that these meet each other often. */
class HistoryWriter {
  readonly #source: RandomSource;
  readonly #options: HistoryOptions;
  readonly #schema: Schema;
  readonly #troubles: readonly string[];
  readonly #actionKinds: readonly ActionKind[];
  #lastSeed = 0;

  constructor(seed: number, options: HistoryOptions) {
    const source = new RandomSource(seed);
    this.#source = source;
    this.#options = options;
    this.#schema = randomSchema(source, options.keys);
    const chosen = Object.entries(troubles).filter(([, probability]) => source.chance(probability));
    this.#troubles = options.troubles ?? chosen.map(([name]) => name);
    this.#actionKinds = Array.from({ length: 8 }, () => source.pick(actionKinds));
  }

  history(): History {
    const { steps: length = 30 } = this.#options;
    // On a slow line, nobody can measure exactly how wrong a clock is.
    const hasWrongClocks = this.#has('wrong clocks') && !this.#has('slow lines');
    const clockError = (): number =>
      hasWrongClocks ? this.#source.pick([0, 5000, -5000, 86_400_000, -86_400_000]) : 0;
    return {
      schema: this.#schema,
      clockErrorsMs: { berlin: clockError(), paris: clockError() },
      prelude: this.#schema.tables.flatMap(({ id }) => this.#firstRows(id)),
      steps: Array.from({ length }, () => this.#step()),
    };
  }

  #has(trouble: Trouble): boolean {
    return this.#troubles.includes(trouble);
  }

  /** The deleted row leaves a gap in the rowids, which a rebuild closes. */
  #firstRows(table: string): Step[] {
    const kinds: ActionKind[] = [...Array<ActionKind>(this.#source.int(1, 4)).fill('insert'), 'delete'];
    return kinds.map((kind) => ({ kind: 'write', node: 'hub', actions: [{ kind, table, seed: this.#newSeed() }] }));
  }

  /** No two are the same, because names and labels are made of them. */
  #newSeed(): number {
    this.#lastSeed += this.#source.int(1, 99);
    return this.#lastSeed;
  }

  #step(): Step {
    const source = this.#source;
    const member = source.pick(members);
    const node = source.pick<NodeName>(['hub', member, member]);
    if (this.#has('migrations') && source.chance(0.1)) {
      const kind = source.chance(0.3) ? 'rebuild' : source.pick(migrationKinds);
      return { kind: 'migrate', plan: { kind, table: source.pick(this.#schema.tables).id, seed: this.#newSeed() } };
    }
    if (this.#has('restarts') && source.chance(0.08)) {
      return { kind: 'restart', node: source.pick(['hub', member]) };
    }
    if (this.#has('restores') && source.chance(0.12)) {
      return { kind: source.pick(['copy', 'restore']), member: 'berlin' };
    }
    if (source.chance(0.35)) {
      const { contacts = ['push', 'push', 'push', 'take', 'take', 'exchange'] } = this.#options;
      return { kind: source.pick(contacts), member, isSlow: this.#has('slow lines') && source.chance(0.5) };
    }
    return { kind: 'write', node, actions: Array.from({ length: source.pick([1, 1, 1, 2, 3]) }, () => this.#action()) };
  }

  #action(): Action {
    const source = this.#source;
    const action = {
      kind: source.pick(this.#actionKinds),
      table: source.pick(this.#schema.tables).id,
      seed: this.#newSeed(),
    };
    return source.chance(0.3) ? { ...action, undo: source.pick(['same transaction', 'next transaction']) } : action;
  }
}
