import assert from 'node:assert/strict';
import os from 'node:os';
import { test } from 'node:test';
import { ownAddresses } from './interface.ts';

test('addresses of this machine are known with those that others cannot reach, or none where a service may not see them', (t) => {
  const network = (address: string, internal = false) => [
    { address, internal, family: 'IPv4' as const, netmask: '', mac: '', cidr: null },
  ];
  const interfaces = t.mock.method(os, 'networkInterfaces', () => ({
    lo: network('127.0.0.1', true),
    eth0: network('10.0.0.1'),
    docker0: network('172.17.0.1'),
    'br-4f1e0c1d2a3b': network('172.18.0.1'),
    'br-ex': network('10.1.0.1'),
  }));
  assert.deepEqual(
    ownAddresses().map(({ address, isVirtual }) => `${address} ${isVirtual}`),
    ['10.0.0.1 false', '172.17.0.1 true', '172.18.0.1 true', '10.1.0.1 false'],
  );
  interfaces.mock.mockImplementation(() => {
    throw new Error('uv_interface_addresses returned Unknown system error 97');
  });
  assert.deepEqual(ownAddresses(), []);
});
