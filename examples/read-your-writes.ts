/** Write on the primary, then read that write on a replica: the token of the write says what to wait for. */
import { isQuorateError, Quorate } from 'quorate';
import { temporaryFolder } from './temporary-folder.ts';

using primaryFolder = temporaryFolder();
using replicaFolder = temporaryFolder();
await using server = await Quorate.open({ directory: primaryFolder.path, listen: { port: 0 } });
await using edge = await Quorate.open({ directory: replicaFolder.path });

const primary = await server.openOrCreate('notes');
await primary.run('CREATE TABLE note (id INTEGER PRIMARY KEY, text TEXT NOT NULL)');
const replica = await edge.replica('notes', {
  host: '127.0.0.1',
  port: server.address?.port,
  // A replica in another program gets a user of its own: quorate user create replica --grant replication:notes
  username: 'admin',
  password: server.generatedPassword ?? '',
});

/** What a web application does: the token travels with the user, in a cookie or a header. */
async function addNote(text: string): Promise<string> {
  const { position } = await primary.run('INSERT INTO note (text) VALUES (?)', [text]);
  return position;
}

async function countNotes(position: string): Promise<number> {
  const sql = 'SELECT count(*) AS count FROM note';
  const row = await replica.get<{ count: number }>(sql, [], { consistency: { position } });
  return row?.count ?? 0;
}

for (const text of ['buy milk', 'call Ada', 'sleep']) {
  console.log(`After "${text}" the replica shows ${await countNotes(await addNote(text))} notes.`);
}

// A token of the future is not reached; the error says so and can be tried again.
await edge.updateDatabase('notes', { replicationEnabled: false });
const unseen = await addNote('never arrives');
try {
  await replica.waitFor(unseen, { timeoutMs: 50 });
} catch (error) {
  console.log(isQuorateError(error) ? `${error.code}, retryable: ${error.retryable}` : error);
}
