/** A cluster in one process, with the real merge code and a simulated clock. */
import { mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';
import { isQuorateError } from '../../src/errors/interface.ts';
import { conflictsTableSql, membersTableSql } from '../../src/sqlite/merge/conflict-log.ts';
import { isForkedMemberError } from '../../src/sqlite/merge/member-history.ts';
import { resolversTableSql } from '../../src/sqlite/merge/row-resolver.ts';
import { databaseIdOf, MergeNode, type NodeCopy } from '../../src/sqlite/merge/testing/merge-node.ts';
import { memoryFolder } from '../../src/sqlite/merge/testing/run-worlds.ts';
import { hasLocalChanges } from '../../src/sqlite/operations/row-changes.ts';
import type { Cluster, Committed, Connection } from './cluster.ts';
import { type Result, toResult } from './content.ts';
import { type History, type MemberName, members, type NodeName } from './history.ts';

const stepMs = 300;

/** As long as many steps, so that a delay that is taken for a wrong clock changes which write is later. */
const slowLineMs = 4000;

export class LocalCluster implements Cluster, Disposable {
  readonly #directory = mkdtempSync(path.join(memoryFolder, 'quorate-merges-'));
  readonly #clockErrorsMs: History['clockErrorsMs'];
  readonly #nodes = new Map<NodeName, MergeNode>();
  readonly #copies = new Map<MemberName, NodeCopy>();
  #nowMs = 1_800_000_000_000;

  constructor({ clockErrorsMs }: History) {
    this.#clockErrorsMs = clockErrorsMs;
    this.#nodes.set('hub', new MergeNode(this.#fileOf('hub'), 0, () => this.#nowMs));
    this.#node('hub').startTerm();
    this.#run('hub', [membersTableSql, conflictsTableSql, resolversTableSql]);
  }

  #fileOf(node: NodeName): string {
    return path.join(this.#directory, node);
  }

  #node(name: NodeName): MergeNode {
    return this.#nodes.get(name) as MergeNode;
  }

  #run(name: NodeName, statements: readonly string[], foreignKeys = true): Committed {
    const node = this.#node(name);
    let results: Result[] = [];
    this.#nowMs += stepMs;
    node.transact(
      () => {
        node.connection.beginClient();
        results = statements.map((sql) => toResult(node.connection.run({ sql }).rows));
        return node.connection.endClient();
      },
      { foreignKeys },
    );
    return { txId: node.lastTxId, results };
  }

  async transact(node: NodeName, statements: readonly string[]): Promise<Committed | undefined> {
    try {
      return this.#run(node, statements);
    } catch (error) {
      if (isQuorateError(error) && error.code === 'CONSTRAINT_VIOLATION') {
        return undefined;
      }
      throw error;
    }
  }

  async migrate(statements: readonly string[]): Promise<void> {
    this.#run('hub', statements, false);
  }

  async query(node: NodeName, queries: readonly string[]): Promise<readonly Result[]> {
    const { db } = this.#node(node).connection.mergeConnection;
    return queries.map((sql) => toResult(db.prepare(sql).all().map(Object.values)));
  }

  async join(): Promise<void> {
    for (const [i, name] of members.entries()) {
      const id = Buffer.from(databaseIdOf(name)).toString('hex');
      this.#run('hub', [`INSERT INTO quorate_members VALUES (${i + 1}, '${name}', x'${id}', '', NULL)`]);
    }
    this.#node('hub').copyForMembers(members.map((name) => this.#fileOf(name)));
    for (const [i, name] of members.entries()) {
      this.#nodes.set(name, new MergeNode(this.#fileOf(name), i + 1, () => this.#nowMs + this.#clockErrorsMs[name]));
      this.#node(name).startTerm();
    }
  }

  async connect(name: MemberName, connection: Connection): Promise<boolean> {
    try {
      this.#exchange(name, connection);
      return true;
    } catch (error) {
      if (isForkedMemberError(error)) {
        return false;
      }
      throw error;
    }
  }

  #exchange(name: MemberName, { throughTxId = 0, takes, isSlow }: Connection): void {
    const hub = this.#node('hub');
    const member = this.#node(name);
    member.delayMs = isSlow ? slowLineMs : 0;
    this.#nowMs += stepMs + member.delayMs;
    // As a server does, the member first compares its log with what the hub has merged.
    hub.merge(member);
    for (const record of member.records(member.lastTxIdMergedBy(hub) + 1)) {
      if (record.txId <= throughTxId && hasLocalChanges(record.operations)) {
        hub.merge(member, record);
      }
    }
    if (takes) {
      member.pull(hub);
    }
  }

  async restart(node: NodeName): Promise<void> {
    this.#node(node).restart();
  }

  async copy(member: MemberName): Promise<void> {
    this.#copies.set(member, this.#node(member).copy());
  }

  async restore(member: MemberName): Promise<void> {
    this.#node(member).restore(this.#copies.get(member) as NodeCopy);
  }

  [Symbol.dispose](): void {
    for (const node of this.#nodes.values()) {
      node[Symbol.dispose]();
    }
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
