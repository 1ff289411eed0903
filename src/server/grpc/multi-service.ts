import type { ServerReadableStream } from '@grpc/grpc-js';
import { QuorateError } from '../../errors/interface.ts';
import {
  handleSubscribeRequest,
  MultiAdministration,
  mergePushed,
  type ReceivedRequest,
} from '../../node/interface.ts';
import type { MultiServer, PushRequest, PushResponse, PushStart } from '../../proto/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import { hubReplicaNameOf } from '../../sqlite/interface.ts';
import { scanJson } from '../decoding/json-scan.ts';
import { commandLimits } from '../decoding/request-limits.ts';
import { checkCreation, includeInGroup, withRivals } from './grouped-databases.ts';
import {
  authenticate,
  callerGone,
  failure,
  type Methods,
  onDatabase,
  type RpcContext,
  statusAfter,
  sysadminOnly,
} from './rpc.ts';
import { accepted } from './served-calls.ts';

/** The Multi service: multi-primary replication. */
export function multiService(context: RpcContext): Methods<MultiServer> {
  const { node } = context;
  const commands = new MultiAdministration(node);
  const may = onDatabase('admin');
  return {
    create: {
      may,
      audit: 'multi.create',
      run: ({ database }) => statusAfter(context, database, commands.create(database)),
    },
    join: {
      may(identity, { database }) {
        identity.require(database, 'admin');
        // It gets the content of the hub's replica.
        identity.require(hubReplicaNameOf(database), 'admin');
      },
      audit: 'multi.join',
      async run(request) {
        const { database } = request;
        const join = async (): Promise<void> => {
          await checkCreation(context, database);
          await commands.join(request, () => includeInGroup(context, database));
        };
        return await statusAfter(context, database, withRivals(context, database, join));
      },
    },
    leave: {
      may,
      audit: 'multi.leave',
      run: (request) => statusAfter(context, request.database, commands.leave(request)),
    },
    subscribe: {
      may: onDatabase('write'),
      audit: 'multi.subscribe',
      run: (request, { identity }) => handleSubscribeRequest(node, request, { isForwarded: identity.isNode }),
    },
    push: push(context),
    setHubNodes: {
      // Only for nodes: a member sends the password of its hub to these addresses.
      may: sysadminOnly,
      run({ database, nodes }) {
        commands.setHubNodes(database, nodes);
        return {};
      },
    },
  };
}

type PushCall = ServerReadableStream<PushRequest, PushResponse>;

/** Receives transactions of a member, and answers when its hub has merged them. */
function push(context: RpcContext): MultiServer['push'] {
  return (call, callback) => {
    receivePush(context, call).then(
      (response) => callback(null, response),
      (error: unknown) => callback(failure(context, error)),
    );
  };
}

async function receivePush(context: RpcContext, call: PushCall): Promise<PushResponse> {
  const identity = authenticate(context, call.metadata);
  const received = context.received.begin(identity.user);
  try {
    // Only the server of a publication sends a scope.
    const check = ({ database, scope }: PushStart) => identity.require(database, scope === '' ? 'write' : 'admin');
    const { start, records } = await receive(call, received, check, context.node.runtime.clock);
    return await mergePushed(context.node, start, records, { isForwarded: identity.isNode });
  } finally {
    received.end();
  }
}

/**
 * The start has the time on the clock of the sender now, after all records have arrived.
 * @param received limits the memory for the records
 */
async function receive(
  call: PushCall,
  received: ReceivedRequest,
  check: (start: PushStart) => void,
  clock: Clock,
): Promise<{ readonly start: PushStart; readonly records: Uint8Array }> {
  let start: PushStart | undefined;
  let startedAtMs = 0;
  const parts: Buffer[] = [];
  for await (const request of messagesOf(call)) {
    const { message } = accepted(request);
    if (message?.$case === 'start' && start === undefined) {
      check(message.value);
      // The writer parses it.
      scanJson(Buffer.from(message.value.scope), commandLimits);
      start = message.value;
      startedAtMs = clock.nowMs();
    } else if (message?.$case === 'records' && start !== undefined) {
      received.add(message.value.length);
      parts.push(message.value);
    } else {
      throw new QuorateError('PROTOCOL_ERROR', 'Push must begin with one "start" message, followed by records');
    }
  }
  if (start === undefined) {
    throw callerGone();
  }
  const sentAtMs = start.sentAtMs === 0 ? 0 : Math.floor(start.sentAtMs + clock.nowMs() - startedAtMs);
  return {
    start: { ...start, sentAtMs },
    records: parts.length === 1 && parts[0] ? parts[0] : Buffer.concat(parts),
  };
}

async function* messagesOf(call: PushCall): AsyncGenerator<PushRequest> {
  try {
    yield* call as AsyncIterable<PushRequest>;
  } catch (cause) {
    throw callerGone(cause);
  }
}
