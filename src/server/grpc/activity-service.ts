import { everyDatabase, type Identity, VisibleActivity } from '../../node/interface.ts';
import type { ActivityServer } from '../../proto/interface.ts';
import { allEvents, allProgress } from './other-nodes.ts';
import { anyUser, type Methods, type RpcContext } from './rpc.ts';

/** The Activity service: what runs now, and ending it. Each method shows and ends only what its caller may see. */
export function activityService(context: RpcContext): Methods<ActivityServer> {
  const { node, unread } = context;
  const visibleTo = (identity: Identity) => new VisibleActivity(node, identity);
  return {
    list: {
      may: anyUser,
      run: ({ database }, { identity }) => visibleTo(identity).list(database, unread.connections),
    },
    statements: {
      may: anyUser,
      run: (request, { identity }) => visibleTo(identity).costliestStatements(request),
    },
    series: {
      // As for metrics of databases.
      may: (identity) => identity.require(everyDatabase, 'read'),
      run: () => node.timeSeries.read(),
    },
    events: { may: anyUser, run: (request, caller) => allEvents(context, request, caller) },
    progress: { may: anyUser, run: (request, caller) => allProgress(context, request, caller) },
    stop: {
      may: anyUser,
      audit: 'activity.stop',
      run: ({ statement, stopToken }, { identity }) => ({
        outcome: visibleTo(identity).stopStatement(statement, stopToken),
      }),
    },
    endTransaction: {
      may: anyUser,
      audit: 'activity.end-transaction',
      run: ({ transaction }, { identity }) => ({ outcome: visibleTo(identity).endTransaction(transaction) }),
    },
    disconnect: {
      may: anyUser,
      audit: 'activity.disconnect',
      run: ({ connection }, { identity }) => ({
        outcome: visibleTo(identity).disconnect(connection, unread.connections),
      }),
    },
  };
}
