import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Upstream } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { OtherDatabase } from '../services/node-services.ts';
import { HubSharing, type HubSharingOptions } from './hub-sharing.ts';

const upstream: Upstream = { host: 'first', port: 3322, database: 'shop', username: 'admin', password: 'secret' };
const settings = { role: 'replica', replication: { upstream } };

test('each node of the group follows the hub and knows its nodes, also if two primaries create its replica at once', async () => {
  const calls: unknown[] = [];
  const warnings: unknown[] = [];
  let nodes: { readonly host: string; readonly port: number }[] = [];
  let isCreated = false;
  const client = {
    async status() {
      if (!isCreated) {
        throw new QuorateError('DATABASE_NOT_FOUND', 'there is no shop-hub');
      }
      return { databases: [{ role: 'replica', databaseId: Buffer.alloc(0) }] };
    },
    async createDatabase() {
      isCreated = true;
      throw new QuorateError('DATABASE_EXISTS', 'shop-hub already exists');
    },
    updateDatabase: async (update: { readonly primaryHost: string }) => void calls.push(update.primaryHost),
    multi: { setHubNodes: async (...given: unknown[]) => void calls.push(given) },
    [Symbol.dispose]() {},
  };
  const sharing = new HubSharing({
    database: 'shop',
    hubName: 'shop-hub',
    hub: () => ({ openDatabase: { settings } }) as unknown as OtherDatabase,
    hubAddresses: () => nodes,
    otherNodes: () => [{ nodeId: 'two', upstream }],
    upstreams: { connectTo: async () => ({ client }), resolve: (one: Upstream) => one },
    logger: { warn: (fields: unknown) => void warnings.push(fields) },
  } as unknown as HubSharingOptions);
  await sharing.check();
  nodes = [
    { host: 'first', port: 3322 },
    { host: 'second', port: 3322 },
  ];
  await sharing.check();
  await sharing.check();
  assert.deepEqual(calls, ['first', ['shop', nodes]]);
  assert.deepEqual(warnings, []);
});
