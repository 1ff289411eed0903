/** Runs a history on a cluster, and checks everything that its nodes show. */
import assert from 'node:assert/strict';
import type { Cluster } from './cluster.ts';
import { conflictsQuery, describeConflict, readConflict } from './conflicts.ts';
import { type Content, contentOf, contentQueries, RepeatedRowError, type RowName } from './content.ts';
import { type Contact, type History, type MemberName, members, type NodeName, type Step } from './history.ts';
import { HubModel } from './hub-model.ts';
import {
  afterTaking,
  afterTransaction,
  checkTaken,
  joinedMember,
  knownBy,
  type MemberState,
  mayShowTwice,
  show,
  type Transaction,
} from './member-model.ts';
import { Merge } from './merge.ts';
import { checkMerge } from './merge-rule.ts';
import { createSchema, type MigrationPlan, migrate } from './migrations.ts';
import { type Action, type ClientStatement, statementsOf } from './statements.ts';
import type { Schema } from './tables.ts';
import { effectsOf } from './writes.ts';

export interface Failure {
  /** The first part of the message, which says what was violated without naming rows. */
  readonly kind: string;
  /** The message, followed by all SQL and what became of it. */
  readonly report: string;
}

/** Returns the first violation of the rule, or the first error of the cluster. */
export async function runHistory(history: History, cluster: Cluster): Promise<Failure | undefined> {
  const run = new HistoryRun(history, cluster);
  try {
    await run.run();
    return undefined;
  } catch (thrown) {
    const { message, stack } = thrown as Error;
    const headline = thrown instanceof assert.AssertionError ? message.split('\n')[0] : stack;
    return { kind: message.split(/[:\n]/)[0] ?? '', report: [headline, ...run.trace].join('\n  ') };
  }
}

class HistoryRun {
  readonly trace: string[] = [];
  readonly #history: History;
  readonly #cluster: Cluster;
  readonly #hub: HubModel;
  readonly #members = new Map<NodeName, MemberState>();
  readonly #copies = new Map<MemberName, MemberState>();
  readonly #merged = new Set<Transaction>();
  /** Members that were put back to a state before their last contact with the hub, which may therefore refuse them. */
  readonly #restored = new Set<MemberName>();
  /** See `Merge.relabelled`, with the version of the hub that shows the other label. */
  readonly #relabelled: { readonly version: number; readonly names: readonly RowName[] }[] = [];
  #conflicts = 0;
  #time = 0;

  constructor(history: History, cluster: Cluster) {
    this.#history = history;
    this.#cluster = cluster;
    this.#hub = new HubModel(history.schema);
  }

  async run(): Promise<void> {
    const { schema, clockErrorsMs, prelude, steps } = this.#history;
    this.trace.push(...createSchema(schema));
    await this.#cluster.migrate(createSchema(schema));
    await this.#runSteps(prelude);
    await this.#cluster.join();
    for (const member of members) {
      this.#members.set(member, joinedMember(this.#hub));
    }
    const wrong = Object.entries(clockErrorsMs).filter(([, errorMs]) => errorMs !== 0);
    this.trace.push(
      `the members join${wrong.map(([name, errorMs]) => `, the clock of ${name} is off by ${errorMs} ms`).join('')}`,
    );
    await this.#runSteps(steps);
    await this.#runSteps([...members, members[0]].map((member) => ({ kind: 'exchange', member, isSlow: false })));
  }

  async #runSteps(steps: readonly Step[]): Promise<void> {
    for (const step of steps) {
      await this.#runStep(step);
    }
  }

  #runStep(step: Step): Promise<void> {
    switch (step.kind) {
      case 'write':
        return this.#write(step.node, step.actions);
      case 'migrate':
        return this.#migrate(step.plan);
      case 'restart':
        this.trace.push(`${step.node} restarts`);
        return this.#cluster.restart(step.node);
      case 'copy':
        this.trace.push(`${step.member} is copied`);
        this.#copies.set(step.member, this.#member(step.member));
        return this.#cluster.copy(step.member);
      case 'restore':
        return this.#restore(step.member);
      default:
        return this.#connect(step);
    }
  }

  #member(name: MemberName): MemberState {
    return this.#members.get(name) as MemberState;
  }

  async #read(node: NodeName, schema: Schema): Promise<Content> {
    return contentOf(schema, await this.#cluster.query(node, contentQueries(schema)));
  }

  async #write(node: NodeName, actions: readonly Action[]): Promise<void> {
    const { schema, content } = this.#members.get(node) ?? this.#hub;
    const first: ClientStatement[] = [];
    const second: ClientStatement[] = [];
    for (const action of actions) {
      const statements = statementsOf(action, schema, content);
      first.push(...statements.slice(0, action.undo === 'same transaction' ? 2 : 1));
      second.unshift(...(action.undo === 'next transaction' ? statements.slice(1) : []));
    }
    if (await this.#transact(node, first)) {
      await this.#transact(node, second);
    }
  }

  /** Reads all rows before and after each statement, inside the transaction. Returns whether it was acknowledged. */
  async #transact(node: NodeName, statements: readonly ClientStatement[]): Promise<boolean> {
    const member = this.#members.get(node);
    const { schema, content: known } = member ?? this.#hub;
    const queries = contentQueries(schema);
    const all = [...queries, ...statements.flatMap(({ sql }) => [sql, ...queries])];
    const committed = statements.length === 0 ? undefined : await this.#cluster.transact(node, all);
    if (committed === undefined) {
      return false;
    }
    const time = ++this.#time;
    this.trace.push(`t${time} ${node}: ${statements.map(({ sql }) => sql).join('; ')}`);
    const contents = Array.from({ length: statements.length + 1 }, (_, i) => {
      return contentOf(schema, committed.results.slice(i * (queries.length + 1)));
    });
    assert.deepEqual(contents[0], known, `a node has changed on its own: ${node}`);
    const writes = effectsOf(schema, statements, contents).map((effect) => {
      return { ...effect, node, time, ...knownBy(member ?? joinedMember(this.#hub), effect) };
    });
    const content = contents.at(-1) as Content;
    if (member === undefined) {
      this.#hub.noteWrites(writes, content);
    } else {
      this.#members.set(node, afterTransaction(member, { txId: committed.txId, writes }, content));
    }
    return true;
  }

  async #migrate(plan: MigrationPlan): Promise<void> {
    const migration = migrate(this.#hub.schema, plan);
    this.trace.push(`hub: ${migration.statements.join('; ')}`);
    await this.#cluster.migrate(migration.statements);
    const content = await this.#read('hub', migration.schema);
    assert.deepEqual(new Set(content.keys()), new Set(this.#hub.content.keys()), 'a migration loses rows');
    this.#hub.noteMigration(plan.table, migration, content);
  }

  /** Writes that were only in the replaced files are gone by the operator's decision. */
  async #restore(member: MemberName): Promise<void> {
    const copy = this.#copies.get(member);
    if (copy !== undefined) {
      this.trace.push(`${member} is put back from its copy`);
      await this.#cluster.restore(member);
      this.#members.set(member, { ...copy, pending: copy.pending.filter((each) => !this.#merged.has(each)) });
      this.#restored.add(member);
    }
  }

  async #connect({ kind, member, isSlow }: Contact): Promise<void> {
    const { pending } = this.#member(member);
    const sent = pending.slice(0, { push: 1, take: 0, exchange: pending.length }[kind]);
    const takes = kind !== 'push';
    const verbs = { push: 'sends one transaction', take: 'takes rows', exchange: 'sends everything and takes rows' };
    this.trace.push(`${member} ${verbs[kind]}${isSlow ? ' on a slow line' : ''}`);
    if (!(await this.#cluster.connect(member, { throughTxId: sent.at(-1)?.txId, takes, isSlow }))) {
      return await this.#checkRefused(member);
    }
    await this.#checkMerge(member, sent);
    const state = { ...this.#member(member), pending: pending.slice(sent.length) };
    this.#members.set(member, state);
    if (takes) {
      await this.#checkTaken(member);
    }
  }

  async #checkTaken(member: MemberName): Promise<void> {
    const state = this.#member(member);
    let content: Content;
    try {
      content = await this.#read(member, this.#hub.schema);
    } catch (error) {
      if (!(error instanceof RepeatedRowError && mayShowTwice(state, this.#hub, error.row))) {
        throw error;
      }
      // The model cannot follow writes to two rows with one name, so the merge that must end this state comes at once.
      return await this.#connect({ kind: 'exchange', member, isSlow: false });
    }
    checkTaken(state, this.#hub, content);
    this.#members.set(member, afterTaking(state, this.#hub, content));
  }

  /** A member that says that it is refused must keep its writes, so that an operator can save them. */
  async #checkRefused(member: MemberName): Promise<void> {
    this.trace.push('  it reports that it is refused');
    assert.ok(this.#restored.has(member), `a member is refused without a cause: ${member}`);
    const { schema, content } = this.#member(member);
    assert.deepEqual(await this.#read(member, schema), content, `a refused member loses its rows: ${member}`);
    await this.#checkMerge(member, []);
  }

  async #checkMerge(member: MemberName, sent: readonly Transaction[]): Promise<void> {
    const { content: before, schema, schemas } = this.#hub;
    const after = await this.#read('hub', schema);
    const [entries = []] = await this.#cluster.query('hub', [conflictsQuery(this.#conflicts)]);
    this.#conflicts += entries.length;
    if (sent.length > 0) {
      this.trace.push(`  the hub has ${show(after)}`, ...entries.map((entry) => `  ${describeConflict(entry)}`));
    }
    const writes = sent.flatMap((transaction) => transaction.writes);
    const rows = [...before.values(), ...writes.flatMap((write) => [write.before ?? [], write.after ?? []].flat())];
    const conflicts = entries.map((entry) => readConflict(entry, schemas, rows));
    const unseen = this.#relabelled.filter(({ version, names: [name] }) =>
      writes.some((write) => write.before?.name === name && write.seen < version),
    );
    const merge = new Merge(
      { member, writes, before, after, conflicts },
      unseen.map(({ names }) => names),
    );
    checkMerge(this.#hub, merge);
    this.#hub.noteMerge(merge);
    this.#relabelled.push(...merge.relabelled().map((names) => ({ version: this.#hub.version, names })));
    for (const transaction of sent) {
      this.#merged.add(transaction);
    }
  }
}
