/** A fixture for tests of multi-primary conflicts: a hub, and two members whose transactions it merges. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Statement } from '../../driver/types.ts';
import { hasLocalChanges } from '../../operations/row-changes.ts';
import { conflictsTableSql, membersTableSql } from '../conflict-log.ts';
import { resolversTableSql } from '../row-resolver.ts';
import { MergeNode } from './merge-node.ts';

/** A hub with the members berlin and paris, whose clocks show when the last write was made. */
export class Trio implements Disposable {
  readonly #directory = mkdtempSync(path.join(tmpdir(), 'quorate-resolvers-'));
  readonly hub: MergeNode;
  readonly berlin: MergeNode;
  readonly paris: MergeNode;
  #nowMs = 1_800_000_000_000;

  constructor(schema: readonly string[]) {
    const clock = () => this.#nowMs;
    // Each database has a slot, the number that selects its ranges of automatic keys. The hub has slot 0.
    this.hub = new MergeNode(path.join(this.#directory, 'hub'), 0, clock);
    this.write(this.hub, membersTableSql, conflictsTableSql, resolversTableSql, ...schema);
    const join = (name: string, slot: number) => {
      const member = MergeNode.join(this.hub, path.join(this.#directory, name), slot, clock);
      const parameters = [slot, name, member.databaseId];
      this.write(this.hub, { sql: "INSERT INTO quorate_members VALUES (?, ?, ?, '', NULL)", parameters });
      return member;
    };
    this.berlin = join('berlin', 1);
    this.paris = join('paris', 2);
    this.exchange();
  }

  write(node: MergeNode, ...statements: readonly (string | Statement)[]): void {
    this.#nowMs += 10;
    node.transact(() => {
      node.connection.beginClient();
      for (const statement of statements) {
        node.connection.run(typeof statement === 'string' ? { sql: statement } : statement);
      }
      return node.connection.endClient();
    });
  }

  /** The hub merges everything, first from Berlin, and the members pull the result. */
  exchange(members: readonly MergeNode[] = [this.berlin, this.paris]): void {
    for (const member of members) {
      for (const record of member.records(member.lastTxIdMergedBy(this.hub) + 1)) {
        if (hasLocalChanges(record.operations)) {
          this.hub.merge(member, record);
        }
      }
    }
    for (const member of members) {
      member.pull(this.hub);
    }
  }

  /** Rows as lists of values. */
  read(sql: string, node = this.paris): unknown[] {
    const rows = node.connection.mergeConnection.db.prepare(sql).all();
    return rows.map((row) => Object.values(row).map((value) => (typeof value === 'bigint' ? Number(value) : value)));
  }

  [Symbol.dispose](): void {
    for (const node of [this.hub, this.berlin, this.paris]) {
      node[Symbol.dispose]();
    }
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
