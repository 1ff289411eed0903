import { asQuorateError } from '../../errors/interface.ts';
import { visibleEvents } from '../../node/interface.ts';
import type { EventsRequest, EventsResponse } from '../../proto/interface.ts';
import { relay } from './relay.ts';
import type { Caller, RpcContext } from './rpc.ts';

/** What happened on this node and, if asked for, on the other nodes of its cluster. */
export async function allEvents(
  context: RpcContext,
  { database, everywhere }: EventsRequest,
  caller: Caller,
): Promise<EventsResponse> {
  const { node } = context;
  const own = { events: visibleEvents(node, caller.identity, database), missing: [] };
  const request = { database, everywhere: false };
  const others = everywhere ? (node.groups?.otherNodes() ?? []) : [];
  const answers = await Promise.all(
    others.map(async ({ nodeId, name }): Promise<EventsResponse> => {
      try {
        const call = { nodeId, service: 'activity', method: 'events', request };
        return (await relay(context, call, caller)) as EventsResponse;
      } catch (error) {
        return { events: [], missing: [`${name}: ${asQuorateError(error).message}`] };
      }
    }),
  );
  const all = [own, ...answers];
  return {
    events: all.flatMap(({ events }) => events).sort((a, b) => b.lastAtMs - a.lastAtMs),
    missing: all.flatMap(({ missing }) => missing),
  };
}
