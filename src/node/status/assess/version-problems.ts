/** Warns in status reports when the nodes of a cluster run different or unknown versions of Quorate, Node.js or SQLite. */
import type { Finding, NodeVersions } from '../../../proto/interface.ts';
import type { NodeView } from '../collect/node-views.ts';
import { finding } from './findings.ts';

const products: readonly (readonly [key: keyof NodeVersions, name: string])[] = [
  ['sqlite', 'SQLite'],
  ['node', 'Node.js'],
  ['quorate', 'Quorate'],
];

/** Maximum number of nodes that are named for one version. */
const maxNamedNodes = 3;

/** Warnings about nodes whose versions differ or are unknown. */
export function versionProblems(nodes: readonly NodeView[]): Finding[] {
  // A node that cannot be reached has had no chance to send its versions.
  const unknown = nodes.filter(({ versions, reachable }) => versions === undefined && reachable === true);
  // A node of an earlier version does not pass on the versions of the others either.
  const outdated = unknown.some(({ isSelf }) => isSelf) ? unknown.filter(({ isSelf }) => isSelf) : unknown;
  const hasUnknown = unknown.length > 0 && nodes.length > 1;
  return [
    ...products.flatMap(([key, name]) => versionMismatch(nodes, key, name)),
    ...(hasUnknown ? [unknownVersionsFinding(outdated)] : []),
  ];
}

function versionMismatch(nodes: readonly NodeView[], key: keyof NodeVersions, product: string): Finding[] {
  const nodesWithVersions = nodes.filter(({ versions }) => versions !== undefined);
  const byVersion = [...Map.groupBy(nodesWithVersions, ({ versions }) => versions?.[key])];
  if (byVersion.length < 2) {
    return [];
  }
  const text = `${product} differs: ${byVersion.map(([version, nodesWithVersion]) => `${version} on ${namesOf(nodesWithVersion)}`).join('; ')}`;
  const hint =
    key === 'sqlite'
      ? 'Use one version of Node.js on all nodes. Until then, some schema changes are refused.'
      : `Use one version of ${product} on all nodes.`;
  return [finding('note', text, hint)];
}

function unknownVersionsFinding(nodes: readonly NodeView[]): Finding {
  return finding(
    'note',
    `versions of Node.js and SQLite are unknown on ${namesOf(nodes)}`,
    'Upgrade Quorate there. Until then, schema changes are not checked against their SQLite.',
  );
}

function namesOf(nodes: readonly NodeView[]): string {
  const names = nodes.slice(0, maxNamedNodes).map(({ name }) => name);
  return names.join(', ') + (nodes.length > maxNamedNodes ? ` and ${nodes.length - maxNamedNodes} more` : '');
}
