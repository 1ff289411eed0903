/**
 * A faulty implementation of feeds, the inbound replication streams on a writer's thread, for tests of crash handling. A feed either ends
 * its whole thread or throws an uncaught error.
 */
import process from 'node:process';
import type { FeedRunner } from '../replica/feed.ts';

export function createFeedRunner(): FeedRunner {
  return {
    open: (start, sink, owner) => {
      if (start === 'ends the thread') {
        // Called during the database's next critical section, which the report causes.
        sink.subscribe(() => process.exit());
        owner.report('open');
      } else {
        setImmediate(() => {
          throw new Error('this feed has failed');
        });
      }
      return { close: () => {} };
    },
  };
}
