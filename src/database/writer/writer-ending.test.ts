import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasCode, primarySettings, scalar, TestFolder } from '../../../test/test-database.ts';
import type { QuorateError } from '../../errors/interface.ts';
import { Database } from '../interface.ts';

test('a writer that ends by itself leaves its clients in doubt, and what it had logged is there when it is opened again', async () => {
  using folder = new TestFolder();
  const ended = Promise.withResolvers<[AsyncDisposable, QuorateError]>();
  const context = {
    ...folder.context('shop'),
    feedModule: new URL('../testing/failing-feed.ts', import.meta.url).href,
    onWriterEnded: (...event: [AsyncDisposable, QuorateError]) => ended.resolve(event),
  };
  {
    await using database = await Database.create(context, primarySettings);
    await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
    const insert = [{ sql: 'INSERT INTO t DEFAULT VALUES' }];
    // Nobody follows, so it waits.
    const waiting = database.writer.transact(insert, { acks: { kind: 'sync', acks: 1 } });
    const inDoubt = assert.rejects(waiting, hasCode('COMMIT_IN_DOUBT'));
    database.feeds.open(undefined, { report: () => {}, onEnd: () => {} });
    await inDoubt;
    const [endedDatabase, reason] = await ended.promise;
    assert.equal(endedDatabase, database);
    assert.match(reason.message, /this feed has failed/);
    await assert.rejects(database.writer.transact(insert), hasCode('UNAVAILABLE'));
  }
  await using again = await Database.open(context);
  assert.equal(await scalar(again, 'SELECT count(*) FROM t'), 1);
});
