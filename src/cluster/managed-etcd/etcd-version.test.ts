import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clusterVersionIn, minorVersionIn, versionProblem } from './etcd-version.ts';

test('a member has the version of its cluster or the next one', () => {
  const suitable = (cluster: string | undefined) =>
    ['3.3', '3.4', '3.5', '3.6', '3.9', '3.10', '4.0'].filter((installed) => !versionProblem(installed, cluster));
  assert.deepEqual(suitable('3.4'), ['3.4', '3.5']);
  assert.deepEqual(suitable('3.5'), ['3.5', '3.6']);
  assert.deepEqual(suitable('3.9'), ['3.9', '3.10']);
  assert.deepEqual(suitable(undefined), ['3.4', '3.5', '3.6', '3.9', '3.10', '4.0']);
  assert.match(versionProblem('3.6', '3.4')?.hint ?? '', /Install etcd 3\.4 .* one minor version at a time/);
});

test('a cluster that has not agreed on a version has none', () => {
  assert.equal(minorVersionIn('etcd Version: 3.4.23\nGo Version: go1.19.8'), '3.4');
  assert.equal(clusterVersionIn('{"etcdserver":"3.5.36","etcdcluster":"3.4.0"}'), '3.4');
  for (const answer of ['{"etcdcluster":"not_decided"}', '{"etcdcluster":"3.0.0"}', '', '404 page not found']) {
    assert.equal(clusterVersionIn(answer), undefined, answer);
  }
});
