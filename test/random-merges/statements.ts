/** The statements that applications send, chosen for the rows that a node shows. */
import { hash } from 'node:crypto';
import { RandomSource } from '../random-source.ts';
import { type Content, hasKey, type Row, type RowName, rowName, type Values } from './content.ts';
import {
  assignsKeys,
  type Column,
  findTable,
  keyColumns,
  literal,
  type Schema,
  type Table,
  type Value,
} from './tables.ts';

export type ActionKind = 'insert' | 'replace' | 'upsert' | 'update' | 'update all' | 'change key' | 'delete';

/** What a client does. The details follow from the seed, so that a history stays valid when steps are removed from it. */
export interface Action {
  readonly kind: ActionKind;
  readonly table: string;
  readonly seed: number;
  /** When the client takes it back. */
  readonly undo?: 'same transaction' | 'next transaction';
}

export interface ClientStatement {
  readonly sql: string;
  /** The row that it writes as a whole, even if all values stay the same. */
  readonly replaces?: RowName;
  /** The row whose key it changes. */
  readonly moves?: RowName;
}

/** The statement of an action and, for most actions, the one that takes it back. Empty if there is no row to change. */
export function statementsOf(action: Action, schema: Schema, content: Content): ClientStatement[] {
  return new ActionWriter(action, findTable(schema, action.table), content).statements();
}

class ActionWriter {
  readonly #action: Action;
  readonly #table: Table;
  readonly #content: Content;
  readonly #source: RandomSource;

  constructor(action: Action, table: Table, content: Content) {
    this.#action = action;
    this.#table = table;
    this.#content = content;
    this.#source = new RandomSource(action.seed);
  }

  statements(): ClientStatement[] {
    const row = this.#chooseRow(this.#table.id);
    switch (this.#action.kind) {
      case 'insert':
        return this.#insertNew();
      case 'replace':
        return [this.#replace(row)];
      case 'upsert':
        return [this.#upsert()];
      case 'update all':
        return this.#updateAll();
      case 'update':
        return row === undefined ? [] : this.#updateValue(row);
      case 'change key':
        return row === undefined ? [] : this.#changeKey(row);
      case 'delete':
        return row === undefined ? [] : [this.#delete(row.values), { sql: this.#insertSql(this.#varied(row)) }];
    }
  }

  /** The choice depends little on the other rows, which helps to shrink a history. */
  #chooseRow(table: string): Row | undefined {
    const rank = ({ name }: Row): string => hash('sha1', `${this.#action.seed} ${name}`);
    const rows = [...this.#content.values()].filter((row) => row.table === table);
    return rows.sort((a, b) => rank(a).localeCompare(rank(b)))[0];
  }

  #chooseValue({ role, reference, values }: Column): Value {
    if (role === 'label') {
      return `r${this.#action.seed}`;
    }
    return reference === undefined
      ? this.#source.pick(values)
      : (this.#chooseRow(reference.table)?.values['id'] ?? null);
  }

  #newValues(): Values {
    return Object.fromEntries(this.#table.columns.map((column) => [column.id, this.#chooseValue(column)]));
  }

  /** Mostly the same values again. A row without a key would be another row, so it gets another label. */
  #varied({ values }: Row): Values {
    const fresh = this.#newValues();
    const isKept = ({ role }: Column): boolean => role === 'key' || (role !== 'label' && this.#source.chance(0.75));
    const kept = this.#table.columns.filter(isKept).map(({ id }) => [id, values[id] ?? null]);
    return { ...fresh, ...Object.fromEntries(kept) };
  }

  #insertNew(): ClientStatement[] {
    const isFree = (values: Values): boolean => !this.#content.has(rowName(this.#table, values));
    const values = Array.from({ length: 5 }, () => this.#newValues()).find(isFree);
    if (assignsKeys(this.#table) && this.#action.undo === undefined && this.#source.chance(0.3)) {
      const { id: _, ...others } = this.#newValues();
      return [{ sql: this.#insertSql(others) }];
    }
    return values === undefined ? [] : [{ sql: this.#insertSql(values) }, this.#delete(values)];
  }

  #replace(row: Row | undefined): ClientStatement {
    const values = row !== undefined && this.#source.chance(0.6) ? this.#varied(row) : this.#newValues();
    return {
      sql: this.#insertSql(values).replace('INSERT', 'INSERT OR REPLACE'),
      replaces: rowName(this.#table, values),
    };
  }

  #upsert(): ClientStatement {
    const key = keyColumns(this.#table).map(({ name }) => name);
    const assignments = this.#changeable().map(({ name }) => `${name} = excluded.${name}`);
    const canUpdate = key.length > 0 && assignments.length > 0;
    const clause = canUpdate ? `(${key.join(', ')}) DO UPDATE SET ${assignments.join(', ')}` : 'DO NOTHING';
    return { sql: `${this.#insertSql(this.#newValues())} ON CONFLICT ${clause}` };
  }

  #updateAll(): ClientStatement[] {
    const [column] = this.#changeable().filter(({ role }) => role === 'value');
    if (column === undefined) {
      return [];
    }
    return [{ sql: `UPDATE ${this.#table.name} SET ${column.name} = ${literal(this.#chooseValue(column))}` }];
  }

  #updateValue({ values }: Row): ClientStatement[] {
    const columns = this.#changeable();
    return columns.length === 0 ? [] : this.#updateAndBack(values, this.#source.pick(columns));
  }

  #changeKey({ values }: Row): ClientStatement[] {
    const columns = keyColumns(this.#table);
    return columns.length === 0 ? [] : this.#updateAndBack(values, this.#source.pick(columns));
  }

  #updateAndBack(before: Values, column: Column): ClientStatement[] {
    const others = column.values.filter((value) => value !== before[column.id]);
    const value = column.reference === undefined ? this.#source.pick(others) : this.#chooseValue(column);
    const after = { ...before, [column.id]: value };
    return [this.#update(column, before, after), this.#update(column, after, before)];
  }

  #update({ id, name, role }: Column, before: Values, after: Values): ClientStatement {
    const sql = `UPDATE ${this.#table.name} SET ${name} = ${literal(after[id])} WHERE ${this.#condition(before)}`;
    return role === 'key' ? { sql, moves: rowName(this.#table, before) } : { sql };
  }

  #delete(values: Values): ClientStatement {
    return { sql: `DELETE FROM ${this.#table.name} WHERE ${this.#condition(values)}` };
  }

  #changeable(): Column[] {
    return this.#table.columns.filter(({ role }) => role === 'value' || role === 'unique');
  }

  #insertSql(values: Values): string {
    const columns = this.#table.columns.filter(({ id }) => id in values);
    const names = columns.map(({ name }) => name).join(', ');
    const list = columns.map(({ id }) => literal(values[id])).join(', ');
    return `INSERT INTO ${this.#table.name} ${columns.length === 0 ? 'DEFAULT VALUES' : `(${names}) VALUES (${list})`}`;
  }

  #condition(values: Values): string {
    const roles = hasKey(this.#table, values) ? ['key'] : ['key', 'label'];
    const columns = this.#table.columns.filter(({ role }) => roles.includes(role));
    return columns
      .map(({ id, name }) => `${name} ${values[id] === null ? 'IS' : '='} ${literal(values[id])}`)
      .join(' AND ');
  }
}
