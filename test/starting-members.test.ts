/** What clients hear from servers that have just begun to listen, and do not know their databases and groups yet. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { findFreePorts } from '../demo/free-port.ts';
import { errorCodes, isErrorCode, isQuorateError } from '../src/errors/interface.ts';
import { NodeClient } from '../src/grpc-client/interface.ts';
import { createItems, database, GroupFixture, patientWrites } from './failover/group-fixture.ts';
import { loginToken } from './hrana-server.ts';
import { follow, ServerFixture } from './server-process.ts';

interface Target {
  readonly port: number;
  readonly httpPort: number;
  readonly token: string;
  readonly sql: string;
}

/** Runs a statement over gRPC as soon as the server listens, until it succeeds. Returns the codes of the errors before. */
async function askByGrpc({ port, token, sql }: Target, signal: AbortSignal): Promise<string[]> {
  const codes: string[] = [];
  using client = new NodeClient({ host: '127.0.0.1', port, token });
  for (; ; await sleep(2)) {
    signal.throwIfAborted();
    try {
      await client.execute(database, [{ sql }]);
      return codes;
    } catch (error) {
      codes.push(isQuorateError(error) ? error.code : String(error));
    }
  }
}

/** The same over HTTP. */
async function askByHttp({ httpPort, token, sql }: Target, signal: AbortSignal): Promise<string[]> {
  const codes: string[] = [];
  const body = JSON.stringify({ stmt: { sql } });
  const init = { method: 'POST', headers: { authorization: `Bearer ${token}` }, body };
  for (; ; await sleep(2)) {
    signal.throwIfAborted();
    try {
      const response = await fetch(`http://127.0.0.1:${httpPort}/${database}/v1/execute`, init);
      const answer = (await response.json()) as { readonly code: string };
      if (response.ok) {
        return codes;
      }
      codes.push(answer.code);
    } catch {
      // It does not listen yet.
    }
  }
}

/** Sends requests while a server starts, and checks that each refusal allows another attempt. */
async function assertRetryable(t: TestContext, target: Target, start: () => Promise<unknown>): Promise<void> {
  const asked = Promise.all([askByGrpc(target, t.signal), askByHttp(target, t.signal)]);
  await start();
  const codes = new Set((await asked).flat());
  const final = [...codes].filter((code) => !isErrorCode(code) || !errorCodes[code].retryable);
  assert.deepEqual(final, []);
}

async function freePorts(): Promise<Pick<Target, 'port' | 'httpPort'>> {
  const [port, httpPort] = (await findFreePorts('127.0.0.1', [0, 0])) as [number, number];
  return { port, httpPort };
}

const flagsOf = ({ port, httpPort }: Pick<Target, 'port' | 'httpPort'>) => [
  `--port=${port}`,
  `--http-port=${httpPort}`,
];

test('a server that joins a cluster refuses no write for good before it has the databases', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const first = await fixture.startCluster('first');
  await createItems(first);
  const sql = "INSERT INTO items (name) VALUES ('early')";
  const target = { ...(await freePorts()), token: await loginToken(first), sql };
  await assertRetryable(t, target, () => fixture.start('second', '--join', ...flagsOf(target)));
});

test('a replica of a whole server refuses no read for good before it has the databases', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await createItems(primary);
  // Its tables arrive later than the database.
  const target = { ...(await freePorts()), token: await loginToken(primary), sql: 'SELECT 1' };
  const flags = follow(primary, ...flagsOf(target));
  await assertRetryable(t, target, () => fixture.start('replica', ...flags));
});
