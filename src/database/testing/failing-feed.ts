/** Feeds that fail, as none should. */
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
