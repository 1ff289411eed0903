/**
 * Generates random schemas, conflict rules and transactions for the simulations of multi-primary replication, in which several members
 * write at the same time.
 */
import type { RandomSource } from '../../../../test/random-source.ts';
import type { SqlValue, Statement } from '../../driver/types.ts';

interface ShopTable {
  readonly name: string;
  readonly key: string;
  /** Type of the key. */
  readonly type: string;
  readonly columns: readonly string[];
  /** Columns that refer to the key of a table. */
  readonly references: ReadonlySet<string>;
}

const keys = [
  { column: 'id', type: 'INTEGER', rule: 'PRIMARY KEY', options: '' },
  { column: 'id', type: 'INTEGER', rule: 'PRIMARY KEY AUTOINCREMENT', options: '' },
  { column: 'k', type: 'INTEGER', rule: 'PRIMARY KEY', options: ' WITHOUT ROWID' },
  { column: 'k', type: 'TEXT', rule: 'PRIMARY KEY', options: ' WITHOUT ROWID' },
];
const foreignKeyActions = ['CASCADE', 'CASCADE', 'SET NULL', 'SET DEFAULT', 'NO ACTION', 'RESTRICT'];
const constraints = ['', '', '', ' UNIQUE', ' UNIQUE', ' NOT NULL DEFAULT 0', ' CHECK (ifnull(%, 0) < 7)'];
const rules = [
  'sum',
  'sum',
  'sum',
  'min',
  'max',
  'earlier',
  'later',
  'together',
  'update-wins',
  'priority member 2, hub',
  'largest.ts',
  'broken.ts',
];
const conflictClauses = ['', '', '', '', ' OR IGNORE'];

/** Random tables with constraints between them, and random changes of few values, so that members often write the same rows. */
export class RandomWorkload {
  readonly #random: RandomSource;
  readonly #tables: ShopTable[] = [];
  #lastTarget: { readonly table: ShopTable; readonly rowKey: number } | undefined;

  constructor(source: RandomSource) {
    this.#random = source;
  }

  schema(): string[] {
    const tables = Array.from({ length: this.#random.pick([1, 2, 2, 3]) }, (_, i) => this.#createTable(`t${i}`));
    const triggers = Array.from({ length: this.#random.pick([0, 0, 1, 2]) }, (_, i) => this.#createTrigger(`g${i}`));
    return [...tables, ...triggers];
  }

  /** Rows for each of the keys that changes use. Some may violate constraints. */
  content(): Statement[] {
    return this.#tables.flatMap((table) => [1, 2, 3, 4, 1, 2, 3, 4].map((key) => this.#insert(table, '', key)));
  }

  /** The statements of a transaction. */
  transaction(): Statement[] {
    return Array.from({ length: this.#random.pick([1, 1, 2]) }, () => this.#randomChange());
  }

  /** A change of the schema on the hub. The statements that follow work with both versions. */
  schemaChange(): Statement[] {
    const { name, columns } = this.#random.pick(this.#tables);
    const suffix = this.#random.int(1, 3);
    const sql = this.#random.pick([
      `ALTER TABLE ${name} ADD COLUMN x${suffix} DEFAULT ${suffix}`,
      `ALTER TABLE ${name} DROP COLUMN x${suffix}`,
      `ALTER TABLE ${name} RENAME COLUMN x${suffix} TO x${suffix + 1}`,
      `CREATE UNIQUE INDEX IF NOT EXISTS i${suffix} ON ${name} (${columns.join(', ')})`,
      `DROP INDEX IF EXISTS i${suffix}`,
      `CREATE TABLE IF NOT EXISTS n${suffix} (id INTEGER PRIMARY KEY, a UNIQUE)`,
      `DROP TABLE IF EXISTS n${suffix}`,
      `ALTER TABLE n${suffix} RENAME TO n${suffix + 1}`,
      `CREATE VIEW IF NOT EXISTS v${suffix} AS SELECT * FROM ${name}`,
      `DROP VIEW IF EXISTS v${suffix}`,
      `CREATE TRIGGER IF NOT EXISTS h${suffix} AFTER INSERT ON ${name} BEGIN DELETE FROM ${name} WHERE ${columns[0]} = 7; END`,
      `DROP TRIGGER IF EXISTS h${suffix}`,
      `PRAGMA user_version = ${suffix}`,
    ]);
    return [{ sql }, { sql: `INSERT OR IGNORE INTO n${suffix} (a) VALUES (?)`, parameters: [this.#randomKey()] }];
  }

  /** A rule for conflicts in one table. */
  resolver(): Statement {
    const { name, columns } = this.#random.pick(this.#tables);
    const rule = this.#random.pick(rules);
    const place = this.#random.pick([name, '*']);
    const target = this.#random.pick(['*', '*', columns.slice(0, 2).join(', '), ...columns]);
    return { sql: 'INSERT OR REPLACE INTO quorate_resolvers VALUES (?, ?, ?)', parameters: [place, target, rule] };
  }

  #createTable(name: string): string {
    const key = this.#random.pick(keys);
    const columns = ['a', 'b', 'c'].slice(0, this.#random.int(1, 3));
    const references = new Set(columns.filter(() => this.#random.chance(0.3)));
    const definitions = columns.map((column) => {
      const constraint = this.#random.pick(constraints).replace('%', column);
      const parent = this.#random.pick([...this.#tables, { name, key: key.column, type: key.type }]);
      return references.has(column)
        ? `${column} ${parent.type}${constraint}${this.#reference(parent)}`
        : `${column} ${this.#random.pick(['INTEGER', 'TEXT', ''])}${constraint}`;
    });
    this.#tables.push({ name, key: key.column, type: key.type, columns, references });
    const isChecked = columns.length === 3 && this.#random.chance(0.3);
    const rule = isChecked ? ', CHECK (ifnull(a, 0) <> 3 OR ifnull(b, 0) <> 3)' : '';
    return `CREATE TABLE ${name} (${key.column} ${key.type} ${key.rule}, ${definitions.join(', ')}${rule})${key.options}`;
  }

  #reference(parent: Pick<ShopTable, 'name' | 'key'>): string {
    const deferred = this.#random.chance(0.15) ? ' DEFERRABLE INITIALLY DEFERRED' : '';
    const onDelete = this.#random.pick(foreignKeyActions);
    const onUpdate = this.#random.pick(foreignKeyActions);
    return ` REFERENCES ${parent.name} (${parent.key}) ON DELETE ${onDelete} ON UPDATE ${onUpdate}${deferred}`;
  }

  #createTrigger(name: string): string {
    const table = this.#random.pick(this.#tables);
    const other = this.#random.pick(this.#tables);
    const event = this.#random.pick(['INSERT', 'UPDATE', 'DELETE']);
    const column = this.#random.pick(other.columns);
    const body = `UPDATE ${other.name} SET ${column} = ${this.#randomKey()} WHERE ${other.key} = ${this.#randomKey()}`;
    return `CREATE TRIGGER ${name} AFTER ${event} ON ${table.name} BEGIN ${body}; END`;
  }

  #randomValue({ references }: ShopTable, column: string): SqlValue {
    const other = this.#random.pick([null, 'x', 1.5, 7]);
    return this.#random.chance(0.1) ? other : references.has(column) ? this.#randomKey() : this.#random.int(-20, 6);
  }

  #randomKey(): number {
    return this.#random.int(1, 4);
  }

  #insert(table: ShopTable, conflictClause: string, rowKey: SqlValue): Statement {
    const { name, key, columns } = table;
    const marks = columns.map(() => '?').join(', ');
    return {
      sql: `INSERT${conflictClause} INTO ${name} (${[key, ...columns].join(', ')}) VALUES (?, ${marks})`,
      parameters: [rowKey, ...columns.map((column) => this.#randomValue(table, column))],
    };
  }

  /** Often changes the same row as the last change, which another node may have made. */
  #randomChange(): Statement {
    if (this.#lastTarget === undefined || this.#random.chance(0.3)) {
      this.#lastTarget = { table: this.#random.pick(this.#tables), rowKey: this.#randomKey() };
    }
    const { table, rowKey } = this.#lastTarget;
    const { name, key, columns } = table;
    const conflictClause = this.#random.pick(conflictClauses);
    const roll = this.#random.next();
    if (roll < 0.2) {
      const newKey = key === 'id' ? null : this.#random.int(7, 1_000_000);
      return this.#insert(table, conflictClause, this.#random.chance(0.5) ? rowKey : newKey);
    }
    const where = this.#random.chance(0.9) ? key : this.#random.pick(columns);
    const wanted = where === key ? rowKey : this.#randomValue(table, where);
    if (roll > 0.9) {
      return { sql: `DELETE FROM ${name} WHERE ${where} = ?`, parameters: [wanted] };
    }
    const column = this.#random.chance(0.1) ? key : this.#random.pick(columns);
    if (column !== key && this.#random.chance(0.3)) {
      return {
        sql: `UPDATE${conflictClause} ${name} SET ${column} = ${column} + 1 WHERE ${where} = ?`,
        parameters: [wanted],
      };
    }
    const value = column === key ? this.#randomKey() : this.#randomValue(table, column);
    return { sql: `UPDATE${conflictClause} ${name} SET ${column} = ? WHERE ${where} = ?`, parameters: [value, wanted] };
  }
}
