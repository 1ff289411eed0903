import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DatabaseStatus,
  type Group,
  type GroupHealth,
  type GroupMember,
  ReplicatorStatus,
  type StatusResponse,
} from '../../proto/interface.ts';
import { displayWidth, fitScreen } from '../terminal/text-table.ts';
import { overviewText } from './overview-text.ts';
import { detailText } from './status-text.ts';
import { storageText } from './storage-text.ts';

const versions = { quorate: '1.2.3', node: '26.10.0', sqlite: '3.53.4' };

/** A primary that a replica on `berlin` holds as a whole. */
function primary(database: string, more: Partial<DatabaseStatus> = {}): DatabaseStatus {
  const loss = { transactions: 0, replicaName: 'berlin', summary: '', safeOn: ['berlin'] };
  const replica = { replicaId: `b/${database}`, replicaName: 'berlin', address: '', httpUrl: '', versions };
  const confirmed = { sentTxId: 1204, durableTxId: 1204, appliedTxId: 1204, acknowledgedAtMs: 1 };
  return {
    database,
    role: 'primary',
    state: 'open',
    databaseId: Buffer.alloc(16),
    term: 1,
    tipTxId: 1204,
    durableTxId: 1204,
    commitTxId: 1204,
    appliedTxId: 1204,
    logSizeBytes: 0,

    backups: [],
    ackStatus: 'reached',
    degradations: 0,
    replicas: [{ ...replica, ...confirmed }],
    loss,
    changeStreams: 0,
    ...more,
  };
}

const streaming = { ...ReplicatorStatus.decode(new Uint8Array()), state: 'streaming' };

function node(databases: DatabaseStatus[]): StatusResponse {
  return { nodeId: 'a', nodeName: 'athens', version: '1.2.3', versions, uptimeMs: 5_000, httpUrl: '', databases };
}

const longName = (index: number) =>
  `customer-of-a-company-with-a-long-name-in-europe-west-${String(index).padStart(9, '0')}`;

const failure = { code: 'IO_ERROR', message: `the disk ${'x'.repeat(200)}\nis gone`, hint: 'Look at it.', atMs: 1 };
const quorum = { needed: 2, connected: 0, missing: ['berlin', 'paris'] };
const acks = { level: 'sync', acks: 2, members: [], whenShort: 'block', degradeAfterMs: 1, timeoutMs: 1 };

/** 300 databases with long names, the last three of which have problems. */
const many = node([
  ...Array.from({ length: 297 }, (_, index) => primary(longName(index))),
  primary(longName(297), { ackStatus: 'degraded' }),
  primary(longName(298), { lastError: failure }),
  primary(longName(299), { quorum, acks }),
]);

const textOf = (status: StatusResponse, groups: Group[], size: Parameters<typeof overviewText>[1]) =>
  overviewText({ status, groups, etcd: [], nowMs: 0 }, size);

const lines = (text: string) => text.trimEnd().split('\n');

test('of 300 databases the worst come first, in lines of 100 columns at most, and the rest is summed up', () => {
  const text = textOf(many, [], { columns: 200 });
  assert.match(text, /^databases {2}300: 2 with problems, 1 at risk, 297 fine$/m);
  const rows = lines(text).filter((line) => line.startsWith('customer'));
  assert.equal(rows.length, 20);
  assert.match(rows[0] ?? '', /000298 .*IO_ERROR: the disk x+…$/);
  assert.match(rows[1] ?? '', /000299 .*NO WRITES: /);
  assert.match(rows[2] ?? '', /000297 .*too few replicas/);
  assert.match(rows[3] ?? '', /000000 +primary +berlin +ok$/);
  assert.equal(lines(text).at(-1), '280 more: 280 fine; --all shows them');
  assert.deepEqual(
    lines(text).filter((line) => displayWidth(line) > 100),
    [],
  );
  const all = lines(textOf(many, [], { columns: 100, all: true }));
  assert.equal(all.filter((line) => line.startsWith('customer')).length, 300);
  assert.deepEqual(
    all.filter((line) => displayWidth(line) > 100),
    [],
  );
});

test('a second primary of a database is a problem, and the details name the way back', () => {
  const split = primary('shop', { otherPrimary: '10.0.0.1:3322' });
  const text = textOf(node([split]), [], { columns: 200 });
  assert.match(text, /^databases {2}1: 1 with problems$/m);
  assert.match(text, /^shop .* TWO PRIMARIES: 10\.0\.0\.1:3322 writes, too; see: quorate status shop$/m);
  assert.match(detailText(split), /^ +quorate database rejoin shop$/m);
});

test('a former primary reports no replicas that have left it, and an upstream that is a replica counts as one', () => {
  const hold = { replicaId: 'b/shop', replicaName: 'berlin', durableTxId: 3, latestTxId: 3, seenAtMs: 1, lost: true };
  const storage = {
    firstTxId: 1,
    databaseSizeBytes: 1,
    retentionBytes: 1,
    retentionMaxBytes: 1,
    retentionAgeMs: 0,
    freeBytes: 1,
    minFreeBytes: 0,
    holds: [hold],
    consumers: [],
  };
  const before = primary('shop', { replicas: [], storage });
  assert.match(textOf(node([before]), [], { columns: 200 }), /^berlin +UNREACHABLE/m);
  assert.match(storageText(before), /berlin is at 3, too far behind/);
  const replicator = { ...streaming, upstream: '10.0.0.1:3322/shop', upstreamIsReplica: true };
  const after = { ...before, role: 'replica', loss: undefined, replicator };
  const text = textOf(node([after]), [], { columns: 200 });
  assert.doesNotMatch(text + storageText(after), /berlin/);
  assert.match(text, /^10\.0\.0\.1:3322 +reachable +0 +1 /m);
});

test('on a terminal everything fits, with the problems and the sum of the rest', () => {
  for (const size of [
    { columns: 80, rows: 24 },
    { columns: 50, rows: 16 },
    { columns: 250, rows: 60 },
  ]) {
    const shown = lines(fitScreen(textOf(many, [], size), size));
    assert.ok(shown.length < size.rows, `${shown.length} lines on ${size.rows}`);
    assert.deepEqual(
      shown.filter((line) => displayWidth(line) > size.columns),
      [],
    );
    assert.match(shown.join('\n'), /000298/);
    assert.match(shown.at(-1) ?? '', /^\d+ more: \d+ fine/);
  }
});

test('the nodes of a cluster are listed, those that are not reachable first, with what that means for their databases', () => {
  const member = (nodeId: string, name: string, port: number): GroupMember => ({
    nodeId,
    name,
    host: 'localhost',
    port,
    httpUrl: '',
    zone: '',
    priority: 0,
    nofailover: false,
    nosync: false,
    witness: false,
    learner: false,
  });
  const health = {
    members: [
      { nodeId: 'a', reachable: true, version: '1.2.3', appliedTxId: 9, lagTransactions: 0 },
      { nodeId: 'b', reachable: true, version: '1.2.2', appliedTxId: 4, lagTransactions: 5 },
      { nodeId: 'c', reachable: false, version: '', appliedTxId: 0, lagTransactions: 0 },
    ],
    writesProblem: '',
    failoverProblem: '2 members with data besides the primary must be reachable, now 1',
    spareMembers: 0,
  };
  const group: Group = {
    database: 'shop',
    databaseId: '',
    members: [member('a', 'athens', 1), member('b', 'berlin', 2), member('c', 'paris', 3)],
    automatic: true,
    leaseMs: 1_500,
    pausedUntilMs: 0,
    leader: 'a',
    term: 3,
    dataMembers: 3,
    holders: 2,
    answers: 2,
    newDatabases: false,
    idle: false,
    deleted: false,
    health,
  };
  // A member of an idle group knows only the address of its upstream.
  const replicator = { ...streaming, state: 'idle', upstream: 'localhost:2/rare' };
  const rare = primary('rare', { state: 'idle', role: 'replica', replicator, replicas: [] });
  const databases = [primary('shop'), primary('alone', { replicas: [] }), rare];
  const text = textOf(node(databases), [group], { columns: 100 });
  assert.match(text, /^databases {2}3, of which 1 idle: /m);
  assert.match(text, /^nodes {6}3: /m);
  assert.match(text, /^nodes {6}3: 1 UNREACHABLE: paris$/m);
  assert.match(text, /^paris +UNREACHABLE/m);
  assert.match(text, /^athens +this node +2 +1 +0 tx +1\.2\.3 +26\.10\.0 +3\.53\.4$/m);
  assert.match(text, /^WARNING +versions of Node.js and SQLite are unknown on berlin$/m);
  assert.match(text, /^berlin +reachable +1 +1 +5 tx +1\.2\.2$/m);
  assert.ok(text.indexOf('paris  ') < text.indexOf('athens  '));
  assert.match(text, /^shop +primary +berlin +NO FAILOVER: 2 members/m);
  assert.match(text, /^alone +primary +berlin +ok$/m);
  assert.doesNotMatch(text, /^to upgrade/m);

  const [athens, , paris] = health.members;
  const outdated = { ...health, members: [athens, { ...paris, nodeId: 'b', reachable: true }, paris] } as GroupHealth;
  const mixed = textOf(node(databases), [{ ...group, health: outdated }], { columns: 100 });
  assert.match(mixed, /^to upgrade berlin; until then, /m);

  // A primary of db6cda1 sends neither the health of the group nor `safeOn`.
  const earlier = primary('shop', { loss: { transactions: 0, replicaName: 'berlin', summary: '', safeOn: [] } });
  const unknown = textOf(node([earlier]), [{ ...group, health: undefined }], { columns: 100 });
  assert.match(unknown, /^nodes {6}3$/m);
  assert.match(unknown, /^paris +0 +1 *$/m);
  assert.match(unknown, /^shop +primary +berlin /m);

  const more = [member('d', 'rome', 4), member('e', 'oslo', 5), member('f', 'riga', 6)];
  const six = { ...group, members: [...group.members, ...more] };
  const joined = more.map(({ nodeId }) => ({ ...paris, nodeId, reachable: true }));
  const present = { ...health, failoverProblem: '', members: [...health.members, ...joined] } as GroupHealth;
  const burdened = textOf(node(databases), [{ ...six, health: present }], { columns: 100 });
  assert.match(burdened, /^to remove {2}paris, if lost for good: quorate group leave --all --member paris$/m);
  assert.match(burdened, /^shop .* writes need 4 of 6 members: paris still counts$/m);
});

test('a hub is shown as such, with the failure of a function that decides its conflicts', () => {
  const lastError = { code: 'INVALID_ARGUMENT', message: 'merge.ts has failed', hint: '', atMs: 1 };
  const multi = { hub: '', state: '', pendingTransactions: 0, pendingAgeMs: 0, takenTxId: 0, lastError };
  const text = textOf(node([primary('shop', { multi })]), [], { columns: 100 });
  assert.match(text, /^shop +hub +berlin +INVALID_ARGUMENT: merge.ts has failed$/m);
});

test('a consumer of changes that loses some is a problem, and one that soon will is a risk, but not on a replica', () => {
  const limits = {
    firstTxId: 1,
    databaseSizeBytes: 0,
    retentionBytes: 1000,
    retentionMaxBytes: 4096,
    retentionAgeMs: 0,
  };
  const storage = (behindBytes: number, lost = false) => {
    const consumer = { name: 'mail', txId: 1, behind: 5, behindBytes, lost, storedAt: '' };
    return { storage: { ...limits, freeBytes: 1, minFreeBytes: 0, holds: [], consumers: [consumer] } };
  };
  const databases = [
    primary('early', storage(3000)),
    primary('late', storage(3100)),
    primary('lost', storage(9000, true)),
    primary('copy', { ...storage(9000, true), role: 'replica', replicator: streaming }),
  ];
  const text = textOf(node(databases), [], { columns: 200 });
  assert.match(text, /^databases {2}4: 1 with problems, 1 at risk, 2 fine$/m);
  assert.match(text, /^lost .*LOST CHANGES: consumer mail must start again$/m);
  assert.match(text, /^late .*consumer mail will lose changes when the log exceeds 4.0 KiB$/m);
});

test('a replica that copies a snapshot shows its progress, and the backup that it comes from', () => {
  const progress = { receivedBytes: 300, sizeBytes: 1000, bytesPerSecond: 1, secondsLeft: 700 };
  const shown = (source: string) => {
    const state = { state: 'copying', snapshot: { ...progress, source } };
    const replicator = { ...ReplicatorStatus.decode(new Uint8Array()), ...state };
    return textOf(node([primary('shop', { role: 'replica', replicator })]), [], { columns: 200 });
  };
  assert.match(shown(''), /copying a snapshot: 30 %/);
  assert.match(shown('s3://backups'), /copying a snapshot from s3:\/\/backups: 30 %/);
});

test('disconnected servers are named once, and a publication is not at risk without subscribers', () => {
  const hold = (replicaId: string) => ({ replicaId, replicaName: 'paris', durableTxId: 1, seenAtMs: 1, lost: false });
  const limits = { firstTxId: 1, databaseSizeBytes: 0, retentionBytes: 1, retentionMaxBytes: 1, retentionAgeMs: 0 };
  const storage = { ...limits, freeBytes: 1, minFreeBytes: 0, holds: [hold('a'), hold('b')], consumers: [] };
  const publication = { source: 'shop', takenTxId: 1, lagTransactions: 0, isIncomplete: false, sources: [] };
  const alone = { replicas: [], storage };
  const text = textOf(node([primary('shop', alone), primary('shop-eu', { ...alone, publication })]), [], {
    columns: 200,
  });
  assert.match(text, /no replica is connected; missing: paris$/m);
  assert.match(text, / 1 at risk, 1 fine$/m);
});
