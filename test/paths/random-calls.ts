/** Random programs for the interface of `@libsql/client` whose calls depend on what earlier ones have left on the connection. */
import { isDeepStrictEqual } from 'node:util';
import type { LibsqlClient } from 'quorate/libsql';
import { RandomSource } from '../random-source.ts';

export type CallClient = Pick<LibsqlClient, 'execute' | 'batch' | 'executeMultiple' | 'migrate' | 'transaction'>;

export interface Call {
  readonly method: keyof CallClient;
  readonly statements: readonly string[];
  /** Whether it neither needs nor leaves state, so that it must not be refused. */
  readonly isComplete: boolean;
}

const tables = ['payment', 'line', 'log', 'orders'];

const schema = `
  DROP VIEW IF EXISTS last_write; ${tables.map((table) => `DROP TABLE IF EXISTS ${table};`).join(' ')}
  CREATE TABLE orders (id INTEGER PRIMARY KEY);
  CREATE TABLE payment (order_id REFERENCES orders ON DELETE CASCADE);
  CREATE TABLE line (order_id DEFAULT (last_insert_rowid()), note);
  CREATE TABLE log (value);
  CREATE VIEW last_write AS SELECT changes() AS n;
  CREATE TRIGGER paid AFTER INSERT ON payment BEGIN INSERT INTO log VALUES (last_insert_rowid()); INSERT INTO log VALUES (changes()); END;
  CREATE TRIGGER noted AFTER UPDATE ON line BEGIN INSERT INTO log VALUES (last_insert_rowid()); END;
  INSERT INTO orders VALUES (1), (2), (3);
  INSERT INTO payment VALUES (1), (2);
  INSERT INTO line VALUES (1, 0)`;

const inserts = ['INSERT INTO orders VALUES (NULL)', 'INSERT INTO orders VALUES (NULL), (NULL)'];

/** Their triggers and defaults read only what the statement itself has set. */
const writes = [
  ...inserts,
  'INSERT INTO payment SELECT max(id) FROM orders',
  'INSERT INTO line VALUES (5, 0)',
  'INSERT INTO log VALUES (0) RETURNING last_insert_rowid()',
];

/** What they do depends on whether foreign keys are enforced. */
const constrained = [
  'DELETE FROM orders WHERE id = (SELECT max(order_id) FROM payment)',
  'INSERT INTO payment VALUES (-1)',
];

const counterReads = [
  'SELECT last_insert_rowid(), changes()',
  'INSERT INTO line (note) VALUES (1)',
  'INSERT INTO log SELECT n FROM last_write',
  'UPDATE line SET note = 2',
];

const off = 'PRAGMA foreign_keys = OFF';
const on = 'PRAGMA foreign_keys = ON';

export function randomCalls(seed: number, count = 30): Call[] {
  const random = new RandomSource(seed);
  const pick = <T>(choices: readonly T[]) => random.pick(choices);
  const together = () => pick(['batch', 'transaction', 'migrate'] as const);
  const alone = () => pick(['execute', 'execute', 'executeMultiple'] as const);
  const kinds: readonly (() => Call)[] = [
    () => ({ method: 'execute', statements: [pick(writes)], isComplete: true }),
    () => ({ method: pick([alone(), together()]), statements: [pick(constrained)], isComplete: true }),
    () => ({ method: together(), statements: [pick(inserts), pick(counterReads)], isComplete: true }),
    () => ({ method: 'executeMultiple', statements: [off, pick(constrained), on], isComplete: true }),
    () => ({ method: alone(), statements: [on], isComplete: true }),
    () => ({ method: pick([alone(), together()]), statements: [pick(counterReads)], isComplete: false }),
    () => ({ method: alone(), statements: [off], isComplete: false }),
    () => ({ method: 'execute', statements: [pick(['SELECT total_changes() > 0', 'BEGIN'])], isComplete: false }),
  ];
  return Array.from({ length: count }, () => pick(kinds)());
}

const refused = 'refused';

async function send(client: CallClient, { method, statements }: Call) {
  switch (method) {
    case 'execute':
      return [await client.execute(statements.join())];
    case 'executeMultiple':
      await client.executeMultiple(statements.join(';'));
      return [];
    case 'transaction': {
      const tx = await client.transaction('write');
      try {
        const results = await tx.batch([...statements]);
        await tx.commit();
        return results;
      } finally {
        tx.close();
      }
    }
    default:
      return await client[method]([...statements]);
  }
}

async function outcomeOf(client: CallClient, call: Call): Promise<unknown> {
  try {
    return (await send(client, call)).map(({ rows }) => rows.map((row) => Array.from(row)));
  } catch (error) {
    const { code, message } = error as Error & { code: string };
    return code === 'UNSUPPORTED_STATEMENT' ? refused : (/FOREIGN KEY/.exec(message)?.[0] ?? message);
  }
}

/** Describes the first call that neither does what it does on the reference, nor is refused. A refused call is left out there. */
export async function firstDifference(client: CallClient, reference: CallClient, calls: readonly Call[]) {
  const setUp: Call[] = [on, schema].map((sql) => ({ method: 'executeMultiple', statements: [sql], isComplete: true }));
  const reads = tables.map((table) => `SELECT rowid, * FROM ${table}`);
  const program = [...setUp, ...calls, { method: 'batch', statements: reads, isComplete: true } as const];
  for (const [index, call] of program.entries()) {
    const actual = await outcomeOf(client, call);
    const expected = actual === refused && !call.isComplete ? refused : await outcomeOf(reference, call);
    if (!isDeepStrictEqual(actual, expected)) {
      const lines = program
        .slice(setUp.length, index + 1)
        .map(({ method, statements }) => `${method}: ${statements.join('; ')}`);
      return [...lines, `expected: ${JSON.stringify(expected)}`, `actual:   ${JSON.stringify(actual)}`].join('\n');
    }
  }
  return undefined;
}
