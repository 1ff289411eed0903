/** Defects that are put in on purpose, to see whether the simulation of a bucket notices them. */
import { coordinatorFolder } from '../../../src/cluster/interface.ts';
import { BucketGroups } from '../../../src/node/startup/bucket/bucket-groups.ts';
import { faithful, type Mutation } from '../mutation.ts';
import { patch } from '../mutation-tools.ts';
import { RemoteBucket } from './remote-bucket.ts';

function unconditionalWrites(name: string, keys: RegExp): Mutation {
  const install = () =>
    patch(RemoteBucket.prototype, 'createIn', (createIn) => (objects, key, content) => {
      keys.test(key) && objects.delete(key);
      return createIn(objects, key, content);
    });
  return { ...faithful, name, install };
}

export const unconditionalCommit = unconditionalWrites(
  'a commit of the coordinator that is written without a condition',
  new RegExp(`^${coordinatorFolder}/log/`),
);

export const unconditionalUpload = unconditionalWrites('an upload without a condition', /^shop\/\w+\/log\//);

export const trustedLease: Mutation = {
  ...faithful,
  name: 'a linearizable read that trusts the lease',
  install: () => patch(BucketGroups.prototype, 'confirmTerm', () => async () => {}),
};

export const bucketMutations: readonly Mutation[] = [unconditionalCommit, unconditionalUpload, trustedLease];
