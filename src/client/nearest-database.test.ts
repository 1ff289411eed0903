import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Nearness, viewsOfNearest } from './nearest-database.ts';
import type { NodeView } from './topology.ts';
import type { MemberView } from './types.ts';

/** What a node reports: the primary and all nodes of its database. */
function view(databaseId: string, nodeId: string, primary: string | null, zone = '', nodes = [nodeId]): NodeView {
  const members = nodes.map((id) => ({ nodeId: id, zone, role: 'replica' }) as MemberView);
  return { nodeId, databaseId, term: 1, primary, members };
}

function nearest(views: readonly NodeView[], nearness: Partial<Nearness> = {}): string {
  const latencyMs = ({ databaseId }: NodeView) => ({ berlin: 10, paris: 8, rome: 1 })[databaseId] ?? 0;
  const found = viewsOfNearest(views, { zone: undefined, current: '', latencyMs, ...nearness });
  return found.map(({ nodeId }) => nodeId).join();
}

const berlin = view('berlin', 'b', 'b', 'de');
const paris = view('paris', 'p', 'p', 'fr');
const rome = view('rome', 'r', 'r', 'it');

test('the member in the zone is the nearest, then the one that answers fastest', () => {
  assert.equal(nearest([berlin, paris, rome], { zone: 'de' }), 'b');
  assert.equal(nearest([berlin, paris, rome]), 'r');
});

test('a member that is hardly nearer than the current one is not worth a change', () => {
  assert.equal(nearest([berlin, paris], { current: 'berlin' }), 'b');
  assert.equal(nearest([berlin, paris, rome], { current: 'berlin' }), 'r');
});

test('a member whose primary does not answer is not used, even if its replicas do', () => {
  const replica = view('rome', 'r2', 'r', 'it', ['r', 'r2']);
  assert.equal(nearest([replica, berlin], { zone: 'it' }), 'b');
  assert.equal(nearest([replica]), 'r2');
});

test('a replica that does not know its database yet belongs to the primary that lists it', () => {
  const primary = view('rome', 'r', 'r', 'it', ['r', 'new']);
  assert.equal(nearest([berlin, view('', 'new', null), primary]), 'new,r');
});
