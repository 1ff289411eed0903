import assert from 'node:assert/strict';
import { test } from 'node:test';
import { plannedDatabase, plannedNode } from '../testing/model-cluster.ts';
import { balanceSpareBytes } from './balance.ts';
import { createLayout, type Layout } from './layout.ts';
import { avoidDetours } from './lookahead.ts';
import type { Obstacle } from './types.ts';

const bytes = 1_000;

/**
 * Returns where a database goes first if successive plans would send it along a route. A stop names the members by letters, and the primary
 * by a capital one. The route begins where the database is now.
 */
function firstStop(route: readonly string[], roomBytes: Record<string, number> = {}, obstacles: Obstacle[] = []) {
  const [start = '', ...stops] = route;
  const nodes = [...'abcd'].map((id) => plannedNode(id, { roomBytes: roomBytes[id] ?? 2 * balanceSpareBytes }));
  const database = plannedDatabase('db', [...start.toLowerCase()], { bytes, primary: primaryOf(start) });
  const layout = createLayout(nodes, [database]);
  const plan = (next: Layout) => {
    const stop = stops.shift();
    if (stop !== undefined) {
      moveTo(next, stop);
    }
  };
  plan(layout);
  avoidDetours(layout, obstacles, plan);
  const { members, primary } = layout.databases[0] ?? assert.fail();
  return layout.nodes
    .filter((node) => members.includes(node))
    .map((node) => (node === primary ? node.id.toUpperCase() : node.id))
    .join('');
}

function primaryOf(stop: string): string | undefined {
  return /[A-Z]/.exec(stop)?.[0].toLowerCase();
}

function moveTo({ nodes, databases }: Layout, stop: string): void {
  const placed = databases[0] ?? assert.fail();
  for (const node of nodes) {
    const isWanted = stop.toLowerCase().includes(node.id);
    if (isWanted !== placed.members.includes(node)) {
      placed[isWanted ? 'add' : 'remove'](node, 'disk');
    }
    if (node.id === primaryOf(stop)) {
      placed.setPrimary(node, 'disk');
    }
  }
}

test('a database goes straight to its final members and primary', () => {
  assert.equal(firstStop(['Ab', 'Ac', 'aD']), 'aD');
});

test('a copy that would return stays, even on a full disk', () => {
  assert.equal(firstStop(['Ab', 'Ac', 'Ab'], { b: -1 }), 'Ab');
});

test('a copy goes straight to a node only if that leaves spare room', () => {
  assert.equal(firstStop(['Ab', 'Ac', 'Ad'], { d: bytes + balanceSpareBytes }), 'Ad');
  assert.equal(firstStop(['Ab', 'Ac', 'Ad'], { d: bytes + balanceSpareBytes - 1 }), 'Ac');
});

test('a node with a full disk does not become primary early', () => {
  assert.equal(firstStop(['Abc', 'Abd', 'aBd'], { b: -1 }), 'Abd');
});

test('a primary with a full disk stays only if it need not send a copy', () => {
  assert.equal(firstStop(['Ab', 'bC', 'Ab'], { a: -1 }), 'Ab');
  assert.equal(firstStop(['Ab', 'bC', 'Ad'], { a: -1 }), 'bC');
});

test('a database with an obstacle is left to later plans', () => {
  assert.equal(firstStop(['Ab', 'Ac', 'Ad'], {}, [{ database: 'db', cause: 'no-node' }]), 'Ac');
});
