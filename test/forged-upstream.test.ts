/** A user who may administer one database sends it a log that no primary would write. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { NodeClient } from '../src/grpc-client/interface.ts';
import { genesisHash, RecordEncoder } from '../src/log/interface.ts';
import type { ExportTxResponse } from '../src/proto/interface.ts';
import { errorFromGrpc } from '../src/replication/interface.ts';
import { ServerFixture, sqliteFile } from './server-process.ts';

const password = 'a password of this test';
const databaseId = Buffer.alloc(16, 1);
const from = { txId: 0, term: 0, hash: Buffer.from(genesisHash(databaseId)) };

/** A record with one schema statement; see docs/internals/operations-format.md. */
function recordOf(sql: string): Buffer {
  const text = Buffer.from(sql);
  const head = Buffer.from([2, (text.length & 127) | 128, text.length >> 7]);
  const encoder = new RecordEncoder(from);
  const fields = { txId: 1, term: 1, timeMs: Date.now(), timeCounter: 0, origin: 1n, schemaHash: 1n };
  encoder.add({ ...fields, operations: Buffer.concat([head, text]) });
  return Buffer.from(encoder.bytes);
}

/** Sends a log with one record to a replica, and returns how that ends. */
async function feed(client: NodeClient, database: string, records: Buffer): Promise<string> {
  const stream = client.openReplicateTx();
  const send = (message: NonNullable<ExportTxResponse['message']>) =>
    stream.write({ message: { $case: 'upstream', value: { message } } });
  const position = { tipTxId: 1, commitTxId: 1, term: 1, clockMs: Date.now(), unsentBytes: 0, counts: false };
  const heartbeat = { ...position, awaited: undefined };
  stream.once('data', () => {
    send({ $case: 'started', value: { protocol: 1, databaseId, from, term: 1, heartbeat } });
    send({ $case: 'records', value: { records, more: false, commitTxId: 1, awaited: undefined, traces: [] } });
  });
  stream.write({ message: { $case: 'start', value: { database } } });
  const [error] = await once(stream, 'error');
  return errorFromGrpc(error).message;
}

test('an administrator of one database cannot read or change others through its log', async (t) => {
  const server = await new ServerFixture(t).start('server');
  const permissions = [{ permission: 'admin', database: 'mine' }];
  const { users } = await server.client();
  await users.create({ user: 'eve', password, sysadmin: false, permissions });
  using eve = new NodeClient({ host: '127.0.0.1', port: server.port });
  await eve.login('eve', password);
  await eve.createDatabase({ database: 'mine', role: 'replica', replication: undefined });
  const sql = `CREATE TABLE a (b); COMMIT; ATTACH '${sqliteFile(server.directory, 'systemdb')}' AS system;
    CREATE TABLE main.stolen AS SELECT * FROM system.users;
    UPDATE system.users SET is_sysadmin = 1; DETACH system; BEGIN`;
  assert.match(await feed(eve, 'mine', recordOf(sql)), /is not allowed/);
  await assert.rejects(eve.execute('mine', [{ sql: 'SELECT * FROM stolen' }]), /no such table/);
  await assert.rejects(eve.users.list(), { code: 'PERMISSION_DENIED' });
});
