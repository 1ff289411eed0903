/** Calls that depend on each other do what they do with `@libsql/client` on a local file, or are refused. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { createClient } from '@libsql/client';
import { clientKinds, openClient } from '../clients/client-kinds.ts';
import { startHranaServer } from '../hrana-server.ts';
import { createMemoryFolder } from './memory-folder.ts';
import { type CallClient, firstDifference, randomCalls } from './random-calls.ts';

const hrana = await startHranaServer();
const seeds = Array.from({ length: Number(process.env['QUORATE_SEEDS'] ?? 4) }, (_, index) => index + 1);

function openLocal(t: TestContext): CallClient {
  const folder = createMemoryFolder();
  const client = createClient({ url: `file:${path.join(folder.path, 'local.db')}` });
  t.after(() => {
    client.close();
    folder[Symbol.dispose]();
  });
  return client as unknown as CallClient;
}

async function differenceOf(client: CallClient, t: TestContext): Promise<string | undefined> {
  const reference = openLocal(t);
  for (const seed of seeds) {
    const difference = await firstDifference(client, reference, randomCalls(seed));
    if (difference !== undefined) {
      return `seed ${seed}:\n${difference}`;
    }
  }
  return undefined;
}

for (const kind of clientKinds) {
  test(`${kind}: the state of the connection is kept, or the call is refused`, async (t) => {
    assert.equal(await differenceOf(await openClient(hrana, kind, kind, t), t), undefined);
  });
}

/** What a client has lost before each call. */
const plantedFaults = {
  'foreign keys are switched on again': 'PRAGMA foreign_keys = ON',
  'the counters are 0 again':
    'CREATE TEMP TABLE IF NOT EXISTS zero (a); REPLACE INTO zero (rowid) VALUES (0); DELETE FROM zero WHERE 0',
};

for (const [name, loss] of Object.entries(plantedFaults)) {
  test(`the first seeds find that ${name}`, async (t) => {
    const local = openLocal(t);
    const forgetful = new Proxy(local, {
      get: (client, method: keyof CallClient) => async (given: never) => {
        await client.executeMultiple(loss);
        return await client[method](given);
      },
    });
    assert.match((await differenceOf(forgetful, t)) ?? '', /^seed/);
  });
}
