import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  DatabaseStatus,
  type EtcdMember,
  Group,
  GroupMember,
  type GroupSurvey,
  MemberView,
  ReplicatorStatus,
  StatusResponse,
} from '../../../proto/interface.ts';
import { groupHealth } from '../../topology/peers/group-health.ts';
import { assessCluster, type ClusterDescription } from './assessment.ts';

const nothing = new Uint8Array();
const three = ['one', 'two', 'three'];
const loss = { transactions: 0, replicaName: '', summary: '', safeOn: [] };
const quorum = { level: 'quorum', acks: 0, whenShort: 'block', degradeAfterMs: 0, timeoutMs: 0 };
const streaming = { ...ReplicatorStatus.decode(nothing), state: 'streaming', upstream: 'two:1/shop' };
const restorable = { fromMs: 1, toMs: 2, firstTxId: 1, lastTxId: 2 };
const current = {
  target: '',
  state: 'current',
  exposureMs: 0,
  exposureTransactions: 0,
  uploadedAtMs: 1,
  snapshotAtMs: 1,
  restorable,
};
const behind = { ...current, state: 'uploading', exposureMs: 2_100, exposureTransactions: 3 };

function database(name: string, more: Partial<DatabaseStatus> = {}): DatabaseStatus {
  const open = { role: 'primary', state: 'open', commitTxId: 9, loss, inGroup: false };
  return { ...DatabaseStatus.decode(nothing), database: name, ...open, ...more };
}

/** A group whose primary is `one`. */
function group(name: string, names = three, more: Partial<Group> = {}, learners: readonly string[] = []): Group {
  const members = names.map((one) => {
    return { ...GroupMember.decode(nothing), nodeId: one, name: one, learner: learners.includes(one) };
  });
  const dataMembers = names.length - learners.length;
  const numbers = { dataMembers, holders: Math.floor(dataMembers / 2) + 1 };
  return {
    ...Group.decode(nothing),
    database: name,
    automatic: true,
    acks: quorum,
    leader: 'one',
    members,
    ...numbers,
    ...more,
  };
}

function alone(...databases: DatabaseStatus[]): ClusterDescription {
  const status = { ...StatusResponse.decode(nothing), nodeId: 'one', nodeName: 'one', databases };
  return { status, groups: [], etcd: [], nowMs: 0 };
}

/** What `one` sees of a cluster with these groups. */
function cluster(groups: readonly Group[], away: readonly string[] = []): ClusterDescription & { survey: GroupSurvey } {
  const position = { promisedTerm: 1, durable: undefined, committedTxId: 9, appliedTxId: 9 };
  const viewOf = ({ nodeId }: GroupMember) =>
    away.includes(nodeId)
      ? undefined
      : { ...MemberView.decode(nothing), position, leadsTerm: Number(nodeId === 'one') };
  const others = new Set(groups.flatMap(({ members }) => members.slice(1).map(({ name }) => name)));
  const unshared = { ungrouped: [], inOtherGroups: [] };
  const nodes = [...others].map((name) => ({ nodeId: name, name, reachable: !away.includes(name), unshared }));
  return {
    ...alone(...groups.map((one) => database(one.database, { inGroup: true, state: one.idle ? 'idle' : 'open' }))),
    groups: groups
      .filter(({ idle }) => !idle)
      .map((one) => ({ ...one, health: groupHealth(one, one.members.map(viewOf), 0) })),
    survey: { idleGroups: groups.filter(({ idle }) => idle), nodes, coordinatorLost: false },
  };
}

function withDatabases(description: ClusterDescription, ...databases: DatabaseStatus[]): ClusterDescription {
  return { ...description, status: { ...description.status, databases } };
}

function etcdOf(...roles: string[]): EtcdMember[] {
  return roles.map((role, index) => {
    return { name: three[index] ?? '', address: '', role, healthy: true, databaseBytes: 1, problem: '' };
  });
}

const sentence = (description: ClusterDescription) =>
  assessCluster(description)
    .outlook.map(({ text }) => text)
    .join('; ');

const shop = cluster([group('shop')]);

test('a group says in one sentence what works and what can happen', () => {
  const works = withDatabases(shop, database('shop', { inGroup: true, backups: [behind] }));
  assert.equal(sentence(works), 'writes work; one node may fail; nothing would be lost; the last backup is 3 s old');
  assert.equal(assessCluster(works).advice, '');
  const pair = group('stock', ['one', 'two']);
  assert.match(
    sentence(cluster([group('shop'), pair], ['two'])),
    /^writes fail on 1 of 2 databases; no node may fail;/,
  );
  assert.match(sentence(cluster([pair], ['two'])), /^writes do not work;/);
  assert.match(sentence(cluster([group('shop', [...three, 'four', 'five'])])), /; 2 nodes may fail;/);
});

test('with two machines, no node may fail, and there is no failover', () => {
  const pair = { ...cluster([group('shop', ['one', 'two'])]), etcd: etcdOf('leader', 'learner') };
  const { rated, advice } = assessCluster(pair);
  assert.match(sentence(pair), /^writes work; no node may fail;/);
  assert.match(rated[0]?.condition.text ?? '', /^NO FAILOVER: a new primary needs 2 members for a write/);
  assert.match(advice, /third machine/);
});

test('a node that etcd needs must not fail, whatever the groups could bear', () => {
  const description = { ...shop, etcd: etcdOf('leader', 'voter', 'learner') };
  assert.match(sentence(description), /; writes stop if one or two fails;/);
  assert.match(
    assessCluster(description).rated[0]?.condition.text ?? '',
    /^NO FAILOVER: etcd has no majority without one$/,
  );
  assert.match(sentence({ ...shop, etcd: etcdOf('leader', 'voter', 'voter') }), /; one node may fail;/);
  assert.match(
    sentence({ ...shop, survey: { ...shop.survey, coordinatorLost: true } }),
    /^writes work; no node may fail;/,
  );
});

test('learners are no copies', () => {
  const young = cluster([group('shop', three, {}, ['two', 'three'])]);
  assert.match(sentence(young), /; writes stop if one fails; everything could be lost with this disk/);
  assert.equal(assessCluster(young).advice, 'Wait for the copy on two and three.');
});

test('idle databases are judged like those in use', () => {
  const idle = [group('shop', three, { idle: true })];
  assert.match(sentence(cluster(idle)), /^writes work; one node may fail; nothing would be lost;/);
  const { rated, advice } = assessCluster(cluster(idle, ['three']));
  assert.match(rated[0]?.condition.text ?? '', /^NO FAILOVER/);
  assert.match(advice, /^Start three again/);
  assert.match(sentence(cluster(idle, ['two', 'three'])), /^writes do not work; no node may fail;/);
  const leaderless = [group('shop', three, { idle: true, vacant: true, automatic: false })];
  assert.match(sentence(cluster(leaderless)), /^it is unknown whether the primary accepts writes;/);
});

test('a database with data and without a group is at risk, on whichever node it is', () => {
  const grouped = database('shop', { inGroup: true });
  const here = withDatabases(shop, grouped, database('notes'));
  assert.match(sentence(here), /; writes stop if one fails; 1 of 2 databases would be lost with this disk;/);
  assert.match(assessCluster(here).advice, /On one: quorate group create notes/);
  assert.match(sentence(withDatabases(shop, grouped, database('notes', { commitTxId: 0 }))), /; one node may fail;/);
  const unshared = { ungrouped: ['notes'], inOtherGroups: [] };
  const nodes = shop.survey.nodes.map((node) => (node.name === 'two' ? { ...node, unshared } : node));
  const there = withDatabases({ ...shop, survey: { ...shop.survey, nodes } }, { ...grouped, backups: [current] });
  assert.equal(
    sentence(there),
    'writes work; writes stop if two fails; it is unknown what would be lost with the disk of two; the backup has what this node has',
  );
});

test('what nodes of earlier versions do not report is unknown', () => {
  const nodes = shop.survey.nodes.map((node) => ({ ...node, unshared: undefined }));
  for (const survey of [undefined, { ...shop.survey, nodes }]) {
    assert.match(
      sentence({ ...shop, survey }),
      /^writes work; it is unknown whether a node may fail; it is unknown what/,
    );
  }
});

test('a member that cannot read its group is told to start the others, not to join again', () => {
  const etcd = etcdOf('voter', 'voter', 'voter').map((member) => ({ ...member, healthy: false, databaseBytes: 0 }));
  const description = { ...alone(database('shop', { role: 'replica', inGroup: true })), etcd };
  const { advice, problems } = assessCluster(description);
  assert.match(sentence(description), /^writes do not work; it is unknown whether a node may fail; it is unknown what/);
  assert.match(advice, /^Start two and three again\./);
  assert.doesNotMatch(JSON.stringify(problems), /group join/);
});

test('what a server without a group would lose is said, unless nothing is in it', () => {
  assert.match(
    sentence(alone(database('shop'))),
    /this is the only node; everything would be lost with this disk; there is no/,
  );
  assert.match(sentence(alone(database('shop', { commitTxId: 0 }))), /the only node; nothing would be lost/);
  const replica = {
    replicaId: 'b',
    replicaName: 'berlin',
    address: '',
    httpUrl: '',
    sentTxId: 9,
    durableTxId: 5,
    appliedTxId: 5,
    acknowledgedAtMs: 1,
  };
  assert.match(
    sentence(alone(database('shop', { replicas: [replica] }))),
    /^writes work; no replica takes over by itself; 4 transactions would be lost;/,
  );
});

test('a replica says nothing about its primary that it does not know', () => {
  const replica = (state: string) => alone(database('shop', { role: 'replica', replicator: { ...streaming, state } }));
  assert.equal(
    sentence(replica('streaming')),
    'writes belong on the primary; no replica takes over by itself; nothing would be lost; this node makes no backup',
  );
  assert.match(
    sentence(replica('backing-off')),
    /^it is unknown whether the primary accepts writes;.*it is unknown what would be lost/,
  );
});

test('the backup has everything only if it has every transaction of every database', () => {
  const saved = database('shop', { backups: [current] });
  assert.match(
    sentence(alone(saved, database('empty', { commitTxId: 0 }))),
    /nothing would be lost; the backup has everything$/,
  );
  assert.match(sentence(alone(saved, database('notes'))), /this node makes no backup of notes$/);
  const failing = database('shop', { backups: [{ ...behind, state: 'retrying' }] });
  assert.match(sentence(alone(failing)), /3 transactions would be lost; the backup is failing$/);
  const elsewhere = database('stock', { backups: [{ ...current, state: 'standby' }] });
  assert.match(sentence(alone(saved, elsewhere)), /another node makes the backup of 1 of 2 databases$/);
  const cutOff = { ...saved, role: 'replica', replicator: { ...streaming, state: 'backing-off' } };
  assert.match(sentence(alone(cutOff)), /the backup has what this node has$/);
});

test('databases with the same problem share one entry, and the worst come first', () => {
  const lastError = { code: 'DISK_FULL', message: 'the disk is full', hint: 'Free some space.', atMs: 1 };
  const all = Array.from({ length: 40 }, (_, index) => database(`d${String(index).padStart(2, '0')}`, { lastError }));
  const [first, ...others] = assessCluster(alone(...all)).problems;
  assert.deepEqual(others, []);
  assert.deepEqual(
    [first?.text, first?.hint, first?.databases, first?.count],
    ['DISK_FULL: the disk is full', 'Free some space.', ['d00', 'd01', 'd02'], 40],
  );
});

test('a removal is advised with force only for a node without which too few have all writes', () => {
  const five = ['one', 'two', 'three', 'four', 'five'];
  const adviceOf = (shop: Group, away: readonly string[]) =>
    assessCluster({ ...cluster([shop], away), etcd: etcdOf('leader') }).advice;
  assert.match(adviceOf(group('shop', five), ['four', 'five']), /lost for good: quorate cluster remove four$/);
  assert.match(adviceOf(group('shop', five), five.slice(2)), /its last writes: quorate cluster remove three --force$/);
  // Removing the learner would leave a group that still needs three members.
  assert.match(adviceOf(group('shop', five, {}, ['three']), five.slice(2)), /: quorate cluster remove four$/);
});

test('a group that elects no primary by itself needs one before a node can be removed', () => {
  const manual = group('shop', ['two', 'one', 'three'], { automatic: false, idle: true, leader: 'three' });
  const { advice } = assessCluster({ ...cluster([manual], ['three']), etcd: etcdOf('leader') });
  assert.equal(advice, 'Start three again. Or choose a primary: quorate failover shop --to one');
});

test('a node that its cluster has removed is told to keep its folder, and not to undo its writes', () => {
  const left = ['shop', 'systemdb'].map((name) => database(name, { role: 'replica' }));
  const { advice } = assessCluster({ ...alone(...left), etcd: etcdOf('leader') });
  assert.match(advice, /^Keep its folder.*with an empty folder: quorate cluster join$/);
});

test('a primary that has no lease at this moment may still take writes while all members confirm it', () => {
  const between = cluster([group('shop')]);
  const groups = between.groups.map((one) => ({
    ...one,
    health: one.health && { ...one.health, writesProblem: 'the primary, one, is not reachable' },
  }));
  assert.match(sentence({ ...between, groups }), /^writes do not work;/);
  const survey = { ...between.survey, coordinatorLost: true };
  assert.match(sentence({ ...between, groups, survey }), /^it is unknown whether the primary accepts writes;/);
});

test('in a cluster that spreads its databases, the outlook covers the groups of other nodes, or says that it does not', () => {
  const system = cluster([group('systemdb', [...three, 'four']), group('shop')]);
  const placed = (names: string[], more: Partial<GroupSurvey> = {}, isComplete = true) => {
    const example = group('other', names, { leader: 'four', idle: true, vacant: true });
    const placement = { status: undefined, remoteGroups: [{ example, count: 7 }], isComplete };
    const survey = { ...system.survey, placement, ...more };
    return withDatabases({ ...system, survey }, database('shop', { inGroup: true, backups: [current] }));
  };
  const others = ['two', 'three', 'four'];
  assert.equal(
    sentence(placed(others)),
    'writes work; one node may fail; nothing would be lost; the backup has what this node has',
  );
  assert.match(sentence(placed(['four'])), /^writes work; writes stop if four fails; it is unknown what would be lost/);
  const withFour = (change: object) => ({
    nodes: system.survey.nodes.map((node) => (node.name === 'four' ? { ...node, ...change } : node)),
  });
  assert.match(sentence(placed(['four'], withFour({ reachable: false }))), /^writes fail on 7 of 8 databases/);
  const unknown =
    /^writes work on the databases of this node; it is unknown whether a node may fail; it is unknown what/;
  assert.match(sentence(placed(others, withFour({ unshared: { ungrouped: [], inOtherGroups: ['other'] } }))), unknown);
  assert.match(sentence(placed(others, {}, false)), unknown);
});

test('without automatic failover, writes are ruled out only if the last primary cannot continue', () => {
  const position = { promisedTerm: 1, durable: undefined, committedTxId: 9, appliedTxId: 9 };
  for (const rules of [{ automatic: false }, { pausedUntilMs: 1 }]) {
    const leaderless = group('shop', three, { ...rules, leader: '' });
    const withResuming = (last: string) => {
      const views = three.map((name) => ({ ...MemberView.decode(nothing), position, mayResume: name === last }));
      return { ...shop, groups: [{ ...leaderless, health: groupHealth(leaderless, views, 0) }] };
    };
    assert.match(sentence(withResuming('nobody')), /^writes do not work;/);
    assert.match(sentence(withResuming('two')), /^it is unknown whether the primary accepts writes;/);
    const { failures, advice } = assessCluster(withResuming('two'));
    const verdicts = Object.fromEntries(failures.map(({ node, writesContinue }) => [node, writesContinue]));
    assert.deepEqual(verdicts, { one: 'unknown', two: 'no', three: 'unknown' });
    // A failover to another member would open the database, and fail because the last primary continues.
    assert.equal(advice, assessCluster(withResuming('nobody')).advice.replace('--to one', '--to two'));
    assert.match(advice, 'automatic' in rules ? /quorate failover shop --to two$/ : /quorate group resume shop$/);
  }
});
