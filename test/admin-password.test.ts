import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { update } from './replica-commands.ts';
import { adminPassword, follow, ServerFixture, streams } from './server-process.ts';

test('a changed admin password survives restarts with the same options, and a new value of the option replaces it', async (t) => {
  const fixture = new ServerFixture(t);
  const first = await fixture.start('server');
  const changed = 'changed by the administrator';
  await (await first.client()).users.setPassword({ user: 'admin', password: changed, currentPassword: adminPassword });
  for (const before of [first, undefined]) {
    await before?.stop();
    const again = await fixture.startWith('server', { password: adminPassword });
    await again.client(changed);
    await again.stop();
  }
  const rotated = await fixture.startWith('server', { password: 'rotated in the file' });
  await rotated.client('rotated in the file');
  await rotated.stop();
  // A folder of an earlier version does not know which password came from the options.
  rmSync(path.join(fixture.root, 'server', 'admin-password'));
  for (let start = 0; start < 2; start += 1) {
    const upgraded = await fixture.startWith('server', { password: adminPassword });
    await upgraded.client('rotated in the file');
    assert.match(upgraded.log, /ignored the admin password option.* restart with a different value/);
    await upgraded.stop();
  }
  const recovered = await fixture.startWith('server', { password: 'yet another value' });
  await recovered.client('yet another value');
});

test('a new admin password counts at the first start after the promotion of a replica', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const replica = await fixture.start('replica', ...follow(primary));
  await replica.until('systemdb', streams);
  await (await replica.client()).updateDatabase({ ...update({ role: 'primary', force: true }), database: 'systemdb' });
  await replica.stop();
  const promoted = await fixture.startWith('replica', { password: 'set after the promotion' });
  await promoted.client('set after the promotion');
});
