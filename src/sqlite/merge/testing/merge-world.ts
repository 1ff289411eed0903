/**
 * A randomized simulation of multi-primary replication, in which a hub merges the transactions of its members and they pull its rows. It
 * checks that no write is lost silently, and that all databases converge.
 */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync, type SQLInputValue } from 'node:sqlite';
import { RandomSource } from '../../../../test/random-source.ts';
import type { Statement } from '../../driver/types.ts';
import { hasLocalChanges, type SourceRecord } from '../../operations/row-changes.ts';
import { isSameRow } from '../../tables/stored-rows.ts';
import { conflictsTableSql, membersTableSql } from '../conflict-log.ts';
import { PendingRows } from '../hub-changes.ts';
import { type ResolverCallback, resolversTableSql } from '../row-resolver.ts';
import { SchemaTranslator } from '../schema-translator.ts';
import { mergeAndCheck } from './merge-check.ts';
import { databaseIdOf, MergeNode, type NodeCopy } from './merge-node.ts';
import { RandomWorkload } from './random-workload.ts';

const stepsPerRun = 7;

interface Member {
  readonly node: MergeNode;
  /** Records that it has lost in a failover; they may still arrive. */
  lost: readonly SourceRecord[];
  /** Whether it cannot reach the hub. */
  isOffline: boolean;
  /** The term and last transaction of the hub that its replica of the hub has shown. */
  seen: Pick<NodeCopy, 'term' | 'lastTxId'>;
}

interface NewMember {
  readonly slot: number;
  readonly file: string;
}

/**
 * A hub and its members with random clients, failures and connections. The same seed gives the same run.
 *
 * A run is short, because most faults need few steps: the databases and a small part of all possible events are random instead.
 */
export class MergeWorld implements Disposable {
  readonly #random: RandomSource;
  readonly #shop: RandomWorkload;
  readonly #directory: string;
  /** Whether the hub merges transactions together. */
  readonly #mergesTogether: boolean;
  readonly #hub: MergeNode;
  #members: Member[] = [];
  /** What other nodes of the hub's group had at some time. Members read the hub from there. */
  readonly #replicas: NodeCopy[] = [];
  /** What happens at a later step. */
  readonly #scheduled: { readonly step: number; readonly run: () => void }[] = [];
  #nowMs = 1_800_000_000_000;
  #step = 0;
  /** Everything that was done, with details. */
  readonly trace: unknown[][] = [];

  /** What can happen besides writes and their exchange. */
  readonly #events: readonly ((member: Member) => void)[] = [
    () => this.#write(this.#hub, this.#shop.schemaChange()),
    ({ node }) => this.#write(this.#random.chance(0.5) ? this.#hub : node, [this.#shop.resolver()]),
    ({ node }) => this.#restart(node),
    (member) => this.#failOverLater(member.node, (lost) => this.#onMemberPromoted(member, lost)),
    () => this.#failOverLater(this.#hub, () => {}),
    () => this.#copyHub(),
    (member) => this.#disconnect(member),
    () => this.#join(),
    (member) => this.#removeMember(member),
    (member) => this.#replace(member),
  ];

  constructor(seed: number, directory: string) {
    this.#random = new RandomSource(seed);
    this.#shop = new RandomWorkload(this.#random);
    this.#directory = directory;
    this.#mergesTogether = seed % 5 === 3;
    const file = path.join(directory, 'hub');
    const first = this.#newMembers(this.#random.pick([2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 3, 3, 4, 5]));
    this.#createFile(file, first.map(registrationOf));
    // Each database has a slot, the number that selects its ranges of automatic keys. The hub has slot 0.
    this.#hub = new MergeNode(file, 0, this.#clock());
    this.#hub.rowFunction = largestValueResolver;
    this.#hub.startTerm();
    this.#open(first);
  }

  /** An ordinary database, which then becomes the hub. */
  #createFile(file: string, registrations: readonly Statement[]): void {
    const db = new DatabaseSync(':memory:');
    for (const sql of [membersTableSql, conflictsTableSql, resolversTableSql, ...this.#shop.schema()]) {
      db.exec(sql);
    }
    const rules = Array.from({ length: this.#random.pick([0, 1, 2, 4]) }, () => this.#shop.resolver());
    for (const { sql, parameters = [] } of [...registrations, ...rules, ...this.#shop.content()]) {
      const values = (parameters as SQLInputValue[]).map((value) =>
        Number.isInteger(value) ? BigInt(value as number) : value,
      );
      try {
        db.prepare(sql).run(...values);
      } catch {
        // Random rows can violate constraints.
      }
    }
    writeFileSync(file, db.serialize());
    db.close();
  }

  /** New members for free slots, up to five in total. */
  #newMembers(count: number): NewMember[] {
    const usedSlots = this.#members.map(({ node }) => node.slot);
    const slots = [1, 2, 3, 4, 5].filter((slot) => !usedSlots.includes(slot)).slice(0, count);
    return slots.map((slot) => ({ slot, file: path.join(this.#directory, this.#random.name('member ')) }));
  }

  #open(joining: readonly NewMember[]): void {
    const { term, lastTxId } = this.#hub;
    this.#hub.copyForMembers(joining.map(({ file }) => file));
    for (const { slot, file } of joining) {
      const node = new MergeNode(file, slot, this.#clock());
      this.#members.push({ node, lost: [], isOffline: false, seen: { term, lastTxId } });
    }
  }

  #join(): void {
    const [member] = this.#newMembers(1);
    if (member !== undefined) {
      const isGone = { sql: 'DELETE FROM quorate_members WHERE slot = ?', parameters: [member.slot] };
      this.#write(this.#hub, [isGone, registrationOf(member)]);
      this.#open([member]);
    }
  }

  /** Some clocks are wrong, up to a minute, and some of these are also too fast or too slow. */
  #clock(): () => number {
    const errorMs = this.#random.chance(0.3) ? this.#random.int(-60_000, 60_000) : this.#random.int(-5, 5);
    const rate = this.#random.pick([1, 1, 1, 0.5, 2]);
    const startMs = this.#nowMs;
    return () => Math.floor(startMs + (this.#nowMs - startMs) * rate + errorMs);
  }

  run(): void {
    const events = Array.from({ length: 3 }, () => this.#random.pick(this.#events));
    for (; this.#step < stepsPerRun; this.#step++) {
      this.#nowMs += this.#random.int(1, this.#random.pick([50, 50, 50, 100_000]));
      const due = this.#scheduled.findIndex(({ step }) => step <= this.#step);
      const member = this.#random.pick(this.#members);
      if (due !== -1) {
        this.#scheduled.splice(due, 1)[0]?.run();
      } else if (this.#random.chance(0.2)) {
        this.#random.pick(events)(member);
      } else {
        this.#exchangeOrWrite(member);
      }
    }
    for (const { run } of this.#scheduled) {
      run();
    }
    this.#converge();
  }

  #exchangeOrWrite(member: Member): void {
    const { node, isOffline } = member;
    const replica = this.#replicaFor(member);
    if (!isOffline && this.#random.chance(0.4) && this.#unmerged(node).length > 0) {
      this.#push(member, this.#random.int(1, 5));
    } else if (!isOffline && this.#random.chance(0.4) && replica.lastTxId !== member.seen.lastTxId) {
      this.#pull(member, replica);
    } else {
      // Two nodes write at the same time, often the same rows.
      const other = this.#random.pick([this.#hub, ...this.#members.map((each) => each.node)]);
      for (const writer of new Set([node, other])) {
        this.#write(writer, this.#shop.transaction());
      }
    }
  }

  #restart(node: MergeNode): void {
    this.trace.push(['restart', node.slot]);
    node.restart();
  }

  #disconnect(member: Member): void {
    this.trace.push(['offline', member.node.slot]);
    member.isOffline = true;
  }

  /** Another node of the group has what this one has now, and becomes primary later. */
  #failOverLater(node: MergeNode, promoted: (lost: readonly SourceRecord[]) => void): void {
    const copy = node.copy();
    this.trace.push(['copy', node.slot, copy.lastTxId]);
    const run = () => {
      const isMember = node === this.#hub || this.#members.some((member) => member.node === node);
      if (isMember && copy.term === node.term) {
        this.trace.push(['fail over', node.slot, 'to', copy.lastTxId]);
        promoted(node.failOver(copy, this.#clock()));
      }
    };
    this.#scheduled.push({ step: this.#step + this.#random.int(1, 6), run });
  }

  /** The new primary of a member has another replica of the hub, which may show an older state. */
  #onMemberPromoted(member: Member, lost: readonly SourceRecord[]): void {
    member.lost = lost.filter(({ operations }) => hasLocalChanges(operations));
    member.seen = { term: 0, lastTxId: 0 };
  }

  #copyHub(): void {
    const copy = this.#hub.copy();
    this.trace.push(['replica', copy.lastTxId]);
    this.#replicas.push(copy);
  }

  /** The hub's primary or another node that is not behind what the member has seen. */
  #replicaFor({ seen }: Member): NodeCopy {
    const isNew = ({ term, lastTxId }: NodeCopy) =>
      term > seen.term || (term === seen.term && lastTxId >= seen.lastTxId);
    return this.#maybeWithoutLog(this.#random.pick([this.#hub, ...this.#replicas.filter(isNew)]));
  }

  /** Some replicas are new: they have started with a copy of the content, without older transactions. */
  #maybeWithoutLog(node: NodeCopy): NodeCopy {
    const { databaseId, file, term, lastTxId } = node;
    const isNew = this.#random.chance(0.2);
    return isNew ? { databaseId, file, term, lastTxId, firstTxId: lastTxId + 1, log: [] } : node;
  }

  /** The hub refuses what a removed member sends. */
  #removeMember(member: Member): void {
    const { node } = member;
    this.#write(this.#hub, [
      { sql: 'DELETE FROM quorate_members WHERE database_id = ?', parameters: [node.databaseId] },
    ]);
    this.#write(node, this.#shop.transaction());
    for (const record of this.#unmerged(node)) {
      assert.throws(() => this.#hub.merge(node, record), { code: 'PERMISSION_DENIED' });
    }
    this.#replace(member);
  }

  /** A member that was removed or has lost its disk joins again. */
  #replace(member: Member): void {
    this.trace.push(['replace', member.node.slot]);
    member.node[Symbol.dispose]();
    this.#members = this.#members.filter((other) => other !== member);
    this.#join();
  }

  /** Statements that fail are undone, and the others stay. */
  #write(node: MergeNode, statements: readonly Statement[]): void {
    this.trace.push(['write', node.slot, ...statements]);
    try {
      node.transact(() => {
        node.connection.beginClient();
        for (const statement of statements) {
          try {
            node.connection.run(statement);
          } catch (error) {
            if (!isRefusal(error)) {
              throw error;
            }
          }
        }
        return node.connection.endClient();
      });
    } catch (error) {
      // A deferred foreign key.
      if (!isRefusal(error)) {
        throw error;
      }
    }
  }

  /** Transactions of clients that the hub lacks. */
  #unmerged(node: MergeNode, repeated = 0): SourceRecord[] {
    const from = Math.max(node.firstTxId, node.lastTxIdMergedBy(this.#hub) + 1 - repeated);
    return node.records(from).filter(({ operations }) => hasLocalChanges(operations));
  }

  #push(member: Member, count: number): void {
    const { node, lost } = member;
    const { db } = this.#hub.connection.mergeConnection;
    if (db.prepare('SELECT 1 FROM quorate_members WHERE database_id = ?').get(node.databaseId) === undefined) {
      // The hub has lost its registration in a failover.
      return this.#replace(member);
    }
    const merged = node.lastTxIdMergedBy(this.#hub);
    // After a lost answer, a member sends transactions again.
    const repeated = this.#random.chance(0.2) ? this.#random.int(0, 3) : 0;
    const records = this.#unmerged(node, repeated).slice(0, count + repeated);
    const late = this.#random.chance(0.2) ? lost : [];
    this.trace.push(['push', node.slot, records.map(({ txId }) => txId), 'late', late.map(({ txId }) => txId)]);
    if (this.#mergesTogether) {
      this.#mergeTogether(node, records);
    }
    for (const record of [...records, ...late]) {
      const tip = this.#hub.lastTxId;
      if (record.schemaHash === this.#hub.connection.schemaHash) {
        mergeAndCheck(this.#hub, node, record);
      } else {
        this.#hub.merge(node, record);
      }
      assert.ok(record.txId > merged || late.includes(record) || tip === this.#hub.lastTxId, 'merged twice');
      this.#checkConstraints(this.#hub);
    }
  }

  /** Merges several transactions in one, unless some are refused. */
  #mergeTogether(member: MergeNode, records: readonly SourceRecord[]): void {
    try {
      this.#hub.merge(member, ...records);
    } catch (error) {
      if (!isRefusal(error)) {
        throw error;
      }
    }
  }

  #pull(member: Member, hub: NodeCopy): void {
    const { node } = member;
    // The pending rows have local writes that the hub has not merged. A pull may overwrite them only to satisfy a constraint.
    const pending = new PendingRows(node, new SchemaTranslator(node.connection.mergeConnection));
    pending.readLog(node.lastTxIdMergedBy(this.#hub));
    const isSameSchema = node.connection.schemaHash === this.#hub.connection.schemaHash;
    const before = new Map((isSameSchema ? [...pending] : []).map((row) => [row, node.rowAt(row)]));
    const { rows, pendingRows } = node.pull(hub);
    member.seen = { term: hub.term, lastTxId: hub.lastTxId };
    this.trace.push(['take', node.slot, 'from', hub.file, hub.lastTxId, { rows, pendingRows }]);
    this.#checkConstraints(node);
    for (const [id, row] of before) {
      assert.ok(isSameRow(node.rowAt(id), row) || !node.acceptsRow(id, row), `a pending row was overwritten: ${id}`);
    }
  }

  #checkConstraints(node: MergeNode): void {
    const violations = node.connection.mergeConnection.db.prepare('PRAGMA foreign_key_check').all();
    assert.deepEqual(violations, [], `node ${node.slot} violates foreign keys`);
  }

  /** Without new writes, all databases become equal, and the hub has merged everything. */
  #converge(): void {
    this.trace.push(['converge']);
    for (const member of [...this.#members]) {
      this.#push(member, Number.POSITIVE_INFINITY);
    }
    const content = contentOf(this.#hub);
    const merged = new Set(this.#hub.log.flatMap((record) => this.#hub.merged.get(record)?.records ?? []));
    for (const { node } of this.#members) {
      const { pendingRows } = node.pull(this.#maybeWithoutLog(this.#hub));
      assert.equal(pendingRows, 0);
      this.#checkConstraints(node);
      const { schemaHash } = this.#hub.connection;
      assert.equal(node.connection.schemaHash, schemaHash, `member ${node.slot} has the schema`);
      assert.deepEqual(contentOf(node), content, `member ${node.slot} equals the hub`);
      const isMissing = (record: SourceRecord) => hasLocalChanges(record.operations) && !merged.has(record);
      const missing = node.log.filter(isMissing).map(({ txId }) => txId);
      assert.deepEqual(missing, [], `the hub has everything of member ${node.slot}`);
    }
  }

  [Symbol.dispose](): void {
    for (const node of [this.#hub, ...this.#members.map((member) => member.node)]) {
      node[Symbol.dispose]();
    }
  }
}

function registrationOf({ slot, file }: NewMember): Statement {
  const parameters = [slot, path.basename(file), databaseIdOf(file)];
  return { sql: "INSERT INTO quorate_members VALUES (?, ?, ?, '', NULL)", parameters };
}

/** The rule `largest.ts` combines both rows; all other functions fail. */
const largestValueResolver: ResolverCallback = (file, { current, incoming }) => {
  const values = Object.entries(incoming).map(([name, value]) => {
    const other = current[name] ?? null;
    return [name, String(value) > String(other) ? value : other];
  });
  return file === 'largest.ts' ? Object.fromEntries(values) : undefined;
};

/** Also for schema statements that do not fit the current schema. */
function isRefusal(error: unknown): boolean {
  return ['CONSTRAINT_VIOLATION', 'SQL_ERROR'].includes(String((error as { code?: unknown }).code));
}

/** All rows of all tables, with their rowids. `quote` also shows types. */
function contentOf({ connection }: MergeNode): Record<string, readonly unknown[]> {
  const { db, catalogue } = connection.mergeConnection;
  const tables = [...catalogue.current.tables.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  return Object.fromEntries(
    tables.map(({ name, keyColumns, valueColumns }) => {
      const list = [...keyColumns, ...valueColumns].map((column) => `quote("${column.name}")`).join(` || ', ' || `);
      const keys = keyColumns.map((column) => `"${column.name}"`).join();
      return [name, db.prepare(`SELECT ${list} AS row FROM "${name}" ORDER BY ${keys}`).all()];
    }),
  );
}
