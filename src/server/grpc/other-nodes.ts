/** Methods of the Activity service that join the answers of all nodes of a cluster. */
import { asQuorateError } from '../../errors/interface.ts';
import { VisibleActivity, visibleEvents } from '../../node/interface.ts';
import type { EventsRequest, EventsResponse, ProgressRequest, ProgressResponse } from '../../proto/interface.ts';
import { relay } from './relay.ts';
import type { Caller, RpcContext } from './rpc.ts';

interface OtherAnswers<Response> {
  readonly answers: readonly Response[];
  /** Why those of further nodes are missing. */
  readonly missing: string[];
}

async function askOtherNodes<Response>(
  context: RpcContext,
  method: 'events' | 'progress',
  { database, everywhere }: EventsRequest | ProgressRequest,
  caller: Caller,
): Promise<OtherAnswers<Response>> {
  const others = everywhere ? (context.node.groups?.otherNodes() ?? []) : [];
  const request = { database, everywhere: false };
  const outcomes = await Promise.allSettled(
    others.map(({ nodeId }) => relay(context, { nodeId, service: 'activity', method, request }, caller)),
  );
  return {
    answers: outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value as Response] : [])),
    missing: outcomes.flatMap((outcome, index) =>
      outcome.status === 'rejected' ? [`${others[index]?.name}: ${asQuorateError(outcome.reason).message}`] : [],
    ),
  };
}

/** What happened on this node and, if asked for, on the other nodes of its cluster. */
export async function allEvents(context: RpcContext, request: EventsRequest, caller: Caller): Promise<EventsResponse> {
  const own = visibleEvents(context.node, caller.identity, request.database);
  const { answers, missing } = await askOtherNodes<EventsResponse>(context, 'events', request, caller);
  const events = [...own, ...answers.flatMap((answer) => answer.events)];
  return { events: events.sort((a, b) => b.lastAtMs - a.lastAtMs), missing };
}

/** The same for long transactions. */
export async function allProgress(
  context: RpcContext,
  request: ProgressRequest,
  caller: Caller,
): Promise<ProgressResponse> {
  const own = new VisibleActivity(context.node, caller.identity).longTransactions(request.database);
  const { answers, missing } = await askOtherNodes<ProgressResponse>(context, 'progress', request, caller);
  return { transactions: [...own, ...answers.flatMap((answer) => answer.transactions)], missing };
}
