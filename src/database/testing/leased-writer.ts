/**
 * A child process for lease tests, with a primary whose lease ends after the milliseconds in its second argument. It writes without end,
 * and prints the outcome of each write as a line of JSON. `isLate` says whether the lease had ended when the write was sent; the time of
 * the answer would prove nothing, because the test may suspend the process just before it reads one.
 */

import { defaultDatabaseLimits } from '../../config/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { Database } from '../interface.ts';

const [directory = '', leaseMs = '0'] = process.argv.slice(2);
const runtime = createNodeRuntime();
const { clock } = runtime;
const database = await Database.create(
  { runtime, name: 'shop', directory: `${directory}/shop`, origin: 1n, limits: defaultDatabaseLimits },
  { role: 'primary', term: 1, replication: { enabled: false } },
);
await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
const untilMs = clock.monotonicMs() + Number(leaseMs);
// Becomes the primary of term 2, as the node with the id 'a'.
await database.leadership.lead({ term: 2, candidate: 'a', leaseUntilMs: untilMs });

async function writeForever(): Promise<void> {
  for (;;) {
    const isLate = clock.monotonicMs() >= untilMs;
    const answer = await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]).then(
      () => 'committed',
      (error: unknown) => asQuorateError(error).code,
    );
    process.stdout.write(`${JSON.stringify({ answer, isLate })}\n`);
  }
}

await Promise.all(Array.from({ length: 8 }, writeForever));
