/** Defects of moves that are put in on purpose. The simulation must notice each. */
import { DatabaseCatalog } from '../../../src/node/catalog/databases/database-catalog.ts';
import { ManagedDatabase } from '../../../src/node/catalog/databases/managed-database.ts';
import { withoutGroup } from '../../../src/node/topology/membership/group-joining.ts';
import { LocalMember } from '../../../src/node/topology/membership/local-member.ts';
import { faithful, type Mutation } from '../mutation.ts';
import { all, patch } from '../mutation-tools.ts';

/** A node deletes its copy whenever it leaves the group, which it does as soon as the coordinator does not list it. */
export const unlistedCopyDeleted: Mutation = {
  ...faithful,
  name: 'a copy that is deleted because its group does not list it',
  install: () => {
    const catalogs = new WeakMap<ManagedDatabase, DatabaseCatalog>();
    return all([
      patch(DatabaseCatalog.prototype, 'get', (get) => {
        return function (this: DatabaseCatalog, name) {
          const database = get.call(this, name);
          catalogs.set(database, this);
          return database;
        };
      }),
      patch(ManagedDatabase.prototype, 'update', (update) => {
        return async function (this: ManagedDatabase, change) {
          const result = await update.call(this, change);
          await (change === withoutGroup ? catalogs.get(this)?.delete(this.name) : undefined);
          return result;
        };
      }),
    ]);
  },
};

/** A released copy assumes that every member has all of its transactions. */
export const noComparison: Mutation = {
  ...faithful,
  name: 'a released copy that is deleted without a comparison',
  install: () =>
    patch(ManagedDatabase.prototype, 'findForkPointWith', () => async () => ({
      commonTxId: Infinity,
      certain: true,
      firstDifferentTxId: undefined,
    })),
};

/** The primary waits for the new members to have transaction 0. Only a change of a group pauses writes until they are `logged`. */
export const exchangeWithoutQuorum: Mutation = {
  ...faithful,
  name: 'members that are exchanged before a write quorum of the new ones has everything',
  install: () =>
    patch(LocalMember.prototype, 'pauseWrites', (pauseWrites) => {
      return async function (this: LocalMember, limitMs, until, options) {
        const txId = await pauseWrites.call(this, limitMs, until, options);
        return until === 'logged' ? 0 : txId;
      };
    }),
};

/** A released copy is deleted together with the transactions that it has undone and saved. */
export const savedDataDeleted: Mutation = {
  ...faithful,
  name: 'a released copy that is deleted with the transactions that it had saved',
  install: () => patch(DatabaseCatalog.prototype, 'hasSavedData', () => () => false),
};

export const placementMutations: readonly Mutation[] = [
  unlistedCopyDeleted,
  noComparison,
  exchangeWithoutQuorum,
  savedDataDeleted,
];
