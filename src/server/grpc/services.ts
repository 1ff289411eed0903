import {
  ActivityService,
  AdminService,
  BackupsService,
  GroupsService,
  MembershipService,
  MultiService,
  NodesService,
  PublicationsService,
  QueryService,
  RecoveryService,
  UsersService,
  VerificationService,
} from '../../proto/interface.ts';
import { activityService } from './activity-service.ts';
import { adminService } from './admin-service.ts';
import { backupsService } from './backups-service.ts';
import { withRouting } from './command-routing.ts';
import { groupsService, membershipService } from './groups-service.ts';
import { multiService } from './multi-service.ts';
import { nodesService } from './nodes-service.ts';
import { publicationsService } from './publications-service.ts';
import { queryService } from './query-service.ts';
import { recoveryService } from './recovery-service.ts';
import { relayedMethod } from './relay.ts';
import { replicationDefinition, replicationService } from './replication-service.ts';
import type { RpcContext } from './rpc.ts';
import { usersService } from './users-service.ts';
import { verificationService } from './verification-service.ts';

/** The methods of a node, by service. */
export type NodeServices = ReturnType<typeof nodeServices>;

export function nodeServices(context: RpcContext) {
  const services = withRouting(context, {
    activity: activityService(context),
    admin: adminService(context),
    backups: backupsService(context),
    groups: groupsService(context),
    membership: membershipService(context),
    multi: multiService(context),
    nodes: nodesService(context),
    publications: publicationsService(context),
    query: queryService(context),
    recovery: recoveryService(context),
    replication: replicationService(context),
    users: usersService(context),
    verification: verificationService(context),
  });
  return { ...services, membership: { ...services.membership, relay: relayedMethod(context, services) } };
}

/** How gRPC transmits them. */
export const serviceDefinitions = {
  activity: ActivityService,
  admin: AdminService,
  backups: BackupsService,
  groups: GroupsService,
  membership: MembershipService,
  multi: MultiService,
  nodes: NodesService,
  publications: PublicationsService,
  query: QueryService,
  recovery: RecoveryService,
  replication: replicationDefinition,
  users: UsersService,
  verification: VerificationService,
} as const satisfies Record<keyof NodeServices, object>;
