/** What applications send to a database. Each workload has the same tables and statements in Quorate and in PostgreSQL. */

export interface Statement {
  readonly sql: string;
  readonly args: (number | string)[];
}

/** One operation of a client. */
export type Operation =
  /** A query that must return so many rows. */
  | { readonly kind: 'query'; readonly statement: Statement; readonly rowCount: number }
  /** A statement that is a transaction of its own. */
  | { readonly kind: 'write'; readonly statement: Statement; readonly tenant?: number }
  /** A transaction whose client waits for the answer to each statement, as ORMs do. */
  | { readonly kind: 'transaction'; readonly statements: readonly Statement[] }
  /** A transaction that is sent as a whole where that is possible. The package `pg` can send it only as the one above. */
  | { readonly kind: 'batch'; readonly statements: readonly Statement[] };

const branchCount = 32;
const tellerCount = 10 * branchCount;
const accountCount = 100_000;
const topicCount = 500;
const pageRows = 20;

/** A random number from 1 to `count`. */
function pick(count: number): number {
  return 1 + Math.floor(Math.random() * count);
}

/** A query with the rows i = 1 to `count`. */
function series(count: number, columns: string): string {
  return `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count}) SELECT ${columns} FROM n`;
}

function balances(table: string, count: number): string[] {
  return [
    `CREATE TABLE ${table} (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)`,
    `INSERT INTO ${table} ${series(count, 'i, 0')}`,
  ];
}

/** @param key the declaration of a primary key that the database generates */
export function eventTable(name: string, key: string): string {
  return `CREATE TABLE ${name} (id ${key}, kind INTEGER NOT NULL, body TEXT NOT NULL)`;
}

/** The tables of all workloads except those with events. */
export const schema: readonly string[] = [
  ...balances('branch', branchCount),
  ...balances('teller', tellerCount),
  ...balances('account', accountCount),
  'CREATE TABLE history (account INTEGER, teller INTEGER, branch INTEGER, amount INTEGER)',
  'CREATE TABLE author (id INTEGER PRIMARY KEY, name TEXT)',
  'CREATE TABLE post (id INTEGER PRIMARY KEY, topic INTEGER, author INTEGER, title TEXT)',
  'CREATE INDEX post_topic ON post (topic, id)',
  `INSERT INTO author ${series(1_000, "i, 'Author ' || i")}`,
  `INSERT INTO post ${series(50_000, `i, 1 + i % ${topicCount}, 1 + i % 997, 'The title of post number ' || i`)}`,
  'ANALYZE',
];

/** Has a row if transfers were lost, repeated or applied in part. */
export const unbalancedSql = `SELECT 1 FROM (SELECT coalesce(sum(amount), 0) AS total FROM history) AS h
  WHERE total <> (SELECT sum(balance) FROM account) OR total <> (SELECT sum(balance) FROM branch)`;

/** The statements of TPC-B, https://www.tpc.org/tpcb/. */
export function transfer(): Statement[] {
  const account = pick(accountCount);
  const teller = pick(tellerCount);
  const branch = pick(branchCount);
  const amount = pick(100);
  return [
    { sql: 'UPDATE account SET balance = balance + ? WHERE id = ?', args: [amount, account] },
    { sql: 'SELECT balance FROM account WHERE id = ?', args: [account] },
    { sql: 'UPDATE teller SET balance = balance + ? WHERE id = ?', args: [amount, teller] },
    { sql: 'UPDATE branch SET balance = balance + ? WHERE id = ?', args: [amount, branch] },
    { sql: 'INSERT INTO history VALUES (?, ?, ?, ?)', args: [account, teller, branch, amount] },
  ];
}

const pageSql = `SELECT post.id, title, name FROM post JOIN author ON author.id = author
  WHERE topic = ? ORDER BY post.id DESC LIMIT ${pageRows}`;

function insertEvent(): Statement {
  return { sql: 'INSERT INTO event (kind, body) VALUES (?, ?)', args: [pick(10), 'x'.repeat(100)] };
}

/** Makes the next operation of each workload. @param tenantCount the number of databases of `spread` */
export const workloads: Readonly<Record<string, (tenantCount: number) => Operation>> = {
  transfer: () => ({ kind: 'transaction', statements: transfer() }),
  batch: () => ({ kind: 'batch', statements: transfer() }),
  page: () => ({ kind: 'query', statement: { sql: pageSql, args: [pick(topicCount)] }, rowCount: pageRows }),
  insert: () => ({ kind: 'write', statement: insertEvent() }),
  spread: (tenantCount) => ({ kind: 'write', statement: insertEvent(), tenant: pick(tenantCount) - 1 }),
};
