import assert from 'node:assert/strict';
import os from 'node:os';
import { test } from 'node:test';
import { bucketOptions, clusterOptions, coordinatorOptions, parseOptions } from '../../../config/interface.ts';
import { nodeFileSystem } from '../../../runtime/interface.ts';
import { firstAddress } from '../../basics/settings/advertised-address.ts';
import { advertisedAddress } from './choose-mode.ts';

/** An address of this machine that others could use. */
const own = Object.values(os.networkInterfaces())
  .flatMap((addresses) => addresses ?? [])
  .find(({ internal, family }) => !internal && family === 'IPv4')?.address;

function settings(endpoints: string, more: Record<string, string> = {}) {
  const env = { QUORATE_COORDINATOR: 'etcd', QUORATE_ETCD_ENDPOINTS: endpoints, ...more };
  const { values } = parseOptions(
    { ...clusterOptions, ...coordinatorOptions, ...bucketOptions },
    { env, files: nodeFileSystem },
  );
  return { ...values, allowPlainText: true };
}

test('a node that listens on all addresses advertises the one with which it reaches etcd', {
  skip: own === undefined,
}, async () => {
  assert.equal(await advertisedAddress('0.0.0.0', settings(`http://127.0.0.1:2379,http://${own}:2379`)), own);
});

test('a node that listens on all addresses does not start if other machines cannot learn its address', async () => {
  const onlyHere = settings('http://127.0.0.1:2379');
  await assert.rejects(advertisedAddress('0.0.0.0', onlyHere), /INVALID_ARGUMENT|0\.0\.0\.0/);
  assert.equal(await advertisedAddress('10.0.0.1', onlyHere), undefined);
  const named = settings('http://127.0.0.1:2379', { QUORATE_ADVERTISE_ADDRESS: 'db1' });
  assert.equal(await advertisedAddress('0.0.0.0', named), 'db1');
});

test('a machine with a bucket and only IPv6 advertises an address that works beyond its link', () => {
  const addresses = [
    { address: '127.0.0.1', family: 'IPv4', internal: true },
    { address: 'fe80::1', family: 'IPv6', internal: false },
    { address: '2001:db8::7', family: 'IPv6', internal: false },
  ] as const;
  assert.equal(firstAddress('::', addresses), '2001:db8::7');
  assert.equal(firstAddress('0.0.0.0', addresses), undefined);
  assert.equal(
    firstAddress('::', [...addresses, { address: '192.0.2.7', family: 'IPv4', internal: false }]),
    '192.0.2.7',
  );
});
