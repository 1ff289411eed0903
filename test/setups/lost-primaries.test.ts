/** What platforms do to a primary loses no acknowledged write, and leaves no second writer. */
import assert from 'node:assert/strict';
import { assertKept, createItems, database, SteadyWriter, untilEqual, untilLeader } from '../failover/group-fixture.ts';
import { testInEachSetup } from './setups.ts';

testInEachSetup('a primary', [], async (t, cluster) => {
  const servers = () => [cluster.server('one'), cluster.server('two'), cluster.server('three')];
  const writers: SteadyWriter[] = [];
  const write = (name: 'one' | 'three') => {
    const writer = new SteadyWriter(t, cluster.server(name), writers.length * 1_000_000);
    writers.push(writer);
    return writer;
  };
  const leadOnThree = async () => {
    await cluster.untilEverywhere(database);
    if ((await untilLeader(servers())) !== cluster.server('three')) {
      await cluster.run('one', `switchover ${database} --to three`);
    }
  };
  const assertOneHistory = async () => {
    await Promise.all(writers.map((writer) => writer.stop()));
    await untilEqual(servers());
    await assertKept(cluster.server('three'), ...writers);
  };
  await createItems(cluster.server('one'));

  await t.test('that was suspended acknowledges nothing that its successor lacks', async () => {
    await leadOnThree();
    const onSuspended = write('three');
    await onSuspended.more(5);
    await cluster.server('three').suspend();
    await untilLeader([cluster.server('one'), cluster.server('two')]);
    await write('one').more(5);
    cluster.server('three').resume();
    await onSuspended.more(5);
    await assertOneHistory();
  });

  await t.test('that is killed fails no write that has a key', async () => {
    await leadOnThree();
    const onKilled = write('three');
    await onKilled.more(5);
    await cluster.server('three').stop('SIGKILL');
    await onKilled.stop();
    const client = await cluster.server('one').client();
    await client.execute(database, [{ sql: "CREATE TABLE t AS SELECT 'later' AS v" }], { key: 'once' });
    await cluster.start('three');
    await cluster.untilEverywhere(database);
    await assertOneHistory();
    assert.equal(await cluster.read('three', database), 'later');
  });
});
