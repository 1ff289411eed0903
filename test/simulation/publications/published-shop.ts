import type { Publication, Statement } from '../../../src/sqlite/interface.ts';
import type { Chance } from '../chance.ts';

/** Tables of which a part is published. Values that never are contain `secret`. */
export const shopSchema: readonly string[] = [
  'CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT, name TEXT, passport TEXT)',
  `CREATE TABLE purchase (id INTEGER PRIMARY KEY,
     customer INTEGER REFERENCES customer ON UPDATE CASCADE ON DELETE CASCADE, item TEXT)`,
];

export const secret = 'secret';

export const publication: Publication = {
  source: 'shop',
  tables: [
    { name: 'purchase', through: 'customer' },
    { name: 'customer', columns: ['id', 'region', 'name'], where: "region = 'eu'" },
    { name: 'setting' },
  ],
};

/** What the publication contains of its source, by table. */
export const publishedRows: Readonly<Record<string, string>> = {
  customer: "SELECT id, region, name FROM customer WHERE region = 'eu' ORDER BY id",
  purchase: "SELECT * FROM purchase WHERE customer IN (SELECT id FROM customer WHERE region = 'eu') ORDER BY id",
  setting: 'SELECT * FROM setting ORDER BY area, name',
};

/** Customers who can be in the published region. Only they have purchases that are no secrets. */
const openCustomers = 6;

const customers = 8;

/** Random changes, none of which SQLite refuses. */
export class ShopStatements {
  readonly #chance: Chance;
  #columns = 0;

  constructor(chance: Chance) {
    this.#chance = chance;
  }

  next(): Statement[] {
    return Array.from({ length: this.#chance.integer(0, 2) }, () =>
      this.#chance.happens(0.03) ? this.#schemaChange() : this.#rowChange(),
    );
  }

  #rowChange(): Statement {
    const chance = this.#chance;
    const id = chance.integer(1, customers);
    const isOpen = id <= openCustomers;
    const region = isOpen ? chance.pick(['eu', 'us']) : 'us';
    const text = (isPublic: boolean) => `${isPublic ? 'open' : secret} ${chance.integer(1, 1_000)}`;
    const name = text(region === 'eu');
    const passport = text(false);
    const item = text(isOpen);
    return chance.pick<Statement>([
      ...Array.from({ length: 3 }, () => ({
        sql: 'REPLACE INTO customer (id, region, name, passport) VALUES (?, ?, ?, ?)',
        parameters: [id, region, name, passport],
      })),
      { sql: 'UPDATE customer SET region = ?, name = ? WHERE id = ?', parameters: [region, name, id] },
      { sql: 'UPDATE customer SET passport = ?', parameters: [passport] },
      { sql: 'UPDATE OR IGNORE customer SET id = id + 100 WHERE id = ?', parameters: [id] },
      { sql: 'DELETE FROM customer WHERE id = ?', parameters: [id] },
      ...Array.from({ length: 3 }, () => ({
        sql: 'INSERT INTO purchase (customer, item) SELECT id, ? FROM customer WHERE id = ?',
        parameters: [item, id],
      })),
      { sql: 'UPDATE purchase SET item = ? WHERE customer = ?', parameters: [item, id] },
      {
        sql: `UPDATE purchase SET customer = (SELECT max(id) FROM customer WHERE id <= ${openCustomers})
          WHERE customer = ? AND customer <= ${openCustomers}`,
        parameters: [id],
      },
    ]);
  }

  #schemaChange(): Statement {
    this.#columns += 1;
    return this.#chance.pick<Statement>([
      { sql: `ALTER TABLE customer ADD COLUMN hidden${this.#columns} TEXT DEFAULT '${secret}'` },
      { sql: `ALTER TABLE purchase ADD COLUMN extra${this.#columns} TEXT DEFAULT 'open'` },
      { sql: 'CREATE INDEX IF NOT EXISTS customer_name ON customer (name)' },
      { sql: 'DROP INDEX IF EXISTS customer_name' },
    ]);
  }
}
