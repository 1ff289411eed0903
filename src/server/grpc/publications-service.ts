import {
  CollectionAdministration,
  inheritedRule,
  PublicationAdministration,
  requireNodeInZones,
  sourceDatabaseOf,
} from '../../node/interface.ts';
import type { PublicationRequest, PublicationsServer, SourceRequest } from '../../proto/interface.ts';
import { createInGroup } from './grouped-databases.ts';
import { type Access, type Methods, onDatabase, type RpcContext, statusAfter } from './rpc.ts';

/** The Publications service. */
export function publicationsService(context: RpcContext): Methods<PublicationsServer> {
  const commands = new PublicationAdministration(context.node);
  const collections = new CollectionAdministration(context.node);
  return {
    create: {
      may: mayPublish,
      audit: 'publication.create',
      async run(request) {
        // A copy of the source that has yet to move into its zones would stay here for the publication.
        requireNodeInZones(context.node, request.source, await inheritedRule(context.node, request.source));
        const create = () => commands.create(request);
        // On a bucket, a publication without a group would be lost with a disk that does not last.
        const needsGroup = context.node.groups?.policy.automaticMembership;
        const created = needsGroup ? createInGroup(context, request.database, create) : create();
        return await statusAfter(context, request.database, created);
      },
    },
    change: {
      may: mayPublish,
      audit: 'publication.change',
      run: (request) => statusAfter(context, request.database, commands.change(request)),
    },
    verify: { may: onDatabase('admin'), audit: 'publication.verify', run: (request) => commands.verify(request) },
    addSource: {
      may: mayCollect,
      audit: 'source.add',
      run: (request) => statusAfter(context, request.database, collections.add(request)),
    },
    removeSource: {
      may: mayCollect,
      audit: 'source.remove',
      async run(request) {
        await collections.remove(request);
        return {};
      },
    },
  };
}

/** Subscribers see the rows of the source. */
const mayPublish: Access<PublicationRequest>['may'] = (identity, { database, source }) => {
  identity.require(database, 'admin');
  identity.require(source, 'admin');
};

const mayCollect: Access<SourceRequest>['may'] = (identity, request) => {
  identity.require(request.database, 'admin');
  identity.require(sourceDatabaseOf(request), 'admin');
};
