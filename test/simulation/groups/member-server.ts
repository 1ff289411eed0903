import type { Identity, Node, UnreadAnswers } from '../../../src/node/interface.ts';
import { DatabaseAccess } from '../../../src/node/requests/access/database-access.ts';
import { groupsService, membershipService } from '../../../src/server/grpc/groups-service.ts';
import { Keepalive } from '../../../src/server/grpc/keepalive.ts';
import { replicationService } from '../../../src/server/grpc/replication-service.ts';
import type { Caller, RpcContext } from '../../../src/server/grpc/rpc.ts';
import { verificationService } from '../../../src/server/grpc/verification-service.ts';

/** An object of which the simulated code uses only these parts. */
export function partial<T>(parts: Partial<T>): T {
  return parts as T;
}

/** Another node of the cluster. */
export const nodeIdentity: Identity = {
  user: 'cluster',
  idempotencyKeyOwner: undefined,
  isNode: true,
  tokenId: '',
  isUnscoped: true,
  isSysadmin: true,
  may: () => true,
  require: () => {},
  requireSysadmin: () => {},
  historyStartMs: () => 0,
};

const clientIdentity: Identity = { ...nodeIdentity, user: 'client', isNode: false };

export const caller: Caller = { identity: nodeIdentity, address: '', signal: new AbortController().signal };

/** The server's own handlers of requests, on a simulated node. */
export class MemberServer {
  readonly context: RpcContext;
  readonly replication: ReturnType<typeof replicationService>;
  readonly membership: ReturnType<typeof membershipService>;
  readonly commands: ReturnType<typeof groupsService>;
  readonly verification: ReturnType<typeof verificationService>;

  constructor(node: Node) {
    this.context = partial<RpcContext>({
      node,
      host: node.identity.nodeName,
      errors: new Map(),
      keepalive: new Keepalive(node.runtime.timers),
      unread: partial<UnreadAnswers>({ setOwner: () => {}, trackResponse: () => () => {} }),
      sql: { node, admit: () => {}, positionWaitMs: node.options.databaseLimits.queryTimeoutMs },
    });
    this.replication = replicationService(this.context);
    this.membership = membershipService(this.context);
    this.commands = groupsService(this.context);
    this.verification = verificationService(this.context);
  }

  get node(): Node {
    return this.context.node;
  }

  /** Runs the SQL of a client. */
  access(database: string): DatabaseAccess {
    return new DatabaseAccess(this.context.sql, database, clientIdentity);
  }

  /** Runs the SQL that another node has forwarded. */
  accessOfNode(database: string): DatabaseAccess {
    return new DatabaseAccess(this.context.sql, database, nodeIdentity);
  }
}
