/** Faults of a managed cluster that are put in on purpose. The random operations must notice each. */
import { GroupStore } from '../../../src/cluster/interface.ts';
import { LeftBehindWrites } from '../../../src/node/startup/managed/left-behind-writes.ts';
import { faithful, type Mutation } from '../mutation.ts';
import { patch } from '../mutation-tools.ts';
import { SimulatedAdministration } from './etcd-clients.ts';

export const operationMutations: readonly Mutation[] = [
  {
    ...faithful,
    name: 'a removed machine that saves nothing',
    install: () => patch(LeftBehindWrites.prototype, 'save', () => async () => {}),
  },
  {
    ...faithful,
    name: 'a forced removal that changes nothing',
    install: () => patch(GroupStore.prototype, 'removeByForce', () => async () => true),
  },
  {
    ...faithful,
    name: 'learners of etcd that never get a vote',
    install: () => patch(SimulatedAdministration.prototype, 'promote', () => async () => {}),
  },
];
