/** Commands of a script that meet an etcd which does not answer for a moment. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { main } from '../../src/cli/main.ts';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';
import { createItems, database, GroupFixture } from './group-fixture.ts';

const commands = [
  'cluster undrain one',
  'cluster placement --repair-after 1h',
  `database placement ${database} --unpin`,
  `group update ${database} --no-max-lag`,
  `group pause ${database} --for 1m`,
  `group resume ${database}`,
  'group list --all',
  `explain failover ${database}`,
  'cluster drain two --primaries-only',
];

test('commands that are safe to repeat wait for the coordinator', { skip: etcdMissing }, async (t) => {
  const etcd = await EtcdCluster.start({ size: 1 });
  const fixture = new GroupFixture(t, ['--coordinator=etcd', `--etcd-endpoints=${etcd.endpoints}`]);
  t.after(() => etcd.stop());
  const server = await fixture.startCluster('one');
  await createItems(server);
  await fixture.start('two', '--join');
  const { token } = await (await server.client()).login('admin', adminPassword);

  for (const command of commands) {
    await t.test(command, async () => {
      let output = '';
      const print = (text: string) => {
        output += text;
      };
      await etcd.suspend(...etcd.members);
      const args = [...command.split(' '), `--port=${server.port}`, `--token=${token}`];
      let hasEnded = false;
      const exitCode = main(args, { out: print, err: print }).finally(() => {
        hasEnded = true;
      });
      try {
        await until('the first attempt has failed', () => hasEnded || output.includes('trying again'));
      } finally {
        etcd.signal(etcd.members, 'SIGCONT');
      }
      assert.equal(await exitCode, 0, output);
      assert.match(output, /trying again/);
    });
  }
});
