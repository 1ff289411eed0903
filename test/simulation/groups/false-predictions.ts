/** Errors in what status is told, each of which makes it promise too much. */
import { GroupSurveyor } from '../../../src/node/status/collect/group-survey.ts';
import type { ListGroupsResponse } from '../../../src/proto/interface.ts';
import { faithful, type Mutation } from '../mutation.ts';
import { patch } from '../mutation-tools.ts';

function misreport(name: string, change: (response: ListGroupsResponse) => ListGroupsResponse): Mutation {
  const install = () =>
    patch(
      GroupSurveyor.prototype,
      'survey',
      (survey) =>
        async function (this: GroupSurveyor, etcd) {
          return change(await survey.call(this, etcd));
        },
    );
  return { ...faithful, name, install };
}

export const falsePredictions: readonly Mutation[] = [
  misreport('members of idle groups that count as reachable', ({ groups, survey }) => ({
    groups,
    survey: survey && {
      ...survey,
      nodes: survey.nodes.map((node) => ({
        ...node,
        reachable: true,
        unshared: node.unshared ?? { ungrouped: [], inOtherGroups: [] },
      })),
    },
  })),
  misreport('a pause of failover that is overlooked', ({ groups, survey }) => ({
    groups: groups.map((group) => ({ ...group, pausedUntilMs: 0 })),
    survey,
  })),
  misreport('writes that are taken to be on two members', ({ groups, survey }) => ({
    groups: groups.map((group) => ({ ...group, holders: 2 })),
    survey,
  })),
];
