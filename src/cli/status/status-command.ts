import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import {
  assessCluster,
  type ClusterDescription,
  nodeViews,
  statusJson,
  versionProblems,
} from '../../node/interface.ts';
import type { DatabaseStatus, EtcdMember, ListGroupsResponse } from '../../proto/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe, onServer } from '../command-context.ts';
import { isReady } from '../databases/replica-wait.ts';
import { groupText } from '../groups/group-text.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { fitScreen, renderTable } from '../terminal/text-table.ts';
import { extensionWarning, type OverviewSize, overviewText, versionWarnings } from './overview-text.ts';
import { detailText, statusText } from './status-text.ts';
import { storageText } from './storage-text.ts';

const statusOptions = {
  ...clientOptions,
  ...defineOptions('Output', {
    all: option.boolean({ default: false }, 'List all databases and nodes, not only the first 20.'),
  }),
  ...defineOptions('Watching', {
    watch: option.boolean(
      { default: false },
      'Refresh until Ctrl-C, or until the replica DATABASE is streaming. Shows the progress of snapshots.',
    ),
  }),
} as const;

const watchIntervalMs = 500;

/** Moves the cursor to the upper left and clears the screen: ECMA-48 CUP and ED. */
export const clearScreen = '\u001b[H\u001b[J';

export function addStatusCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('status [database]')
    .description('Show the cluster and the databases on this node, problems first, or details of one database.');
  const examples = [
    'status',
    'status --all',
    'status defaultdb --json',
    'status defaultdb --watch',
    'status --host 10.0.0.5',
  ];
  describe(command, statusOptions, examples).action(async (database = '') => {
    const { json, watch, all, ...connection } = context.parse(command, statusOptions).values;
    using client = context.connect(connection);
    const ask = async (): Promise<ClusterDescription> => {
      const status = await client.status(database);
      const [groups, etcd] = await Promise.all([groupsOf(client, database), database === '' ? etcdOf(client) : []]);
      return { status, ...groups, etcd, nowMs: context.runtime.clock.nowMs() };
    };
    const conflictsOf = async ({ status }: ClusterDescription) =>
      database !== '' && status.databases[0]?.multi !== undefined ? await conflictsLine(client, database) : '';
    if (!watch) {
      const seen = await ask();
      const { columns = Number.POSITIVE_INFINITY } = context.streams.terminal ?? {};
      const conflicts = json ? '' : await conflictsOf(seen);
      context.print(json, jsonOf(seen, database), () => textOf(seen, database, { columns, all }) + conflicts);
      return refuseDivergence(seen.status.databases);
    }
    await watchStatus(context, { ask, database }, (seen) => {
      const { terminal } = context.streams;
      const size = { columns: Number.POSITIVE_INFINITY, ...terminal, all };
      const text = () => textOf(seen, database, size);
      context.print(json, jsonOf(seen, database), () =>
        terminal === undefined ? text() : clearScreen + fitScreen(text(), terminal),
      );
    });
  });
}

function jsonOf(seen: ClusterDescription, database: string): object {
  const { status, etcd, survey } = seen;
  const { outlook, failures, zoneFailures, problems, advice, nodes } = assessCluster(seen);
  return {
    ...statusJson(status),
    nodes,
    versionWarnings: versionProblems(nodes).map(({ text, hint }) => ({ text, hint })),
    ...(etcd.length > 0 && { etcd }),
    ...(survey?.placement?.status && { placement: survey.placement.status }),
    // A prediction is about the whole cluster.
    ...(database === '' && { outlook, failures, problems, advice }),
    ...(database === '' && zoneFailures.length > 0 && { zoneFailures }),
  };
}

/** None if the user has no permission, or the server is of an earlier version. */
async function etcdOf(client: NodeClient): Promise<readonly EtcdMember[]> {
  return await client.nodes.etcdMembers().catch(() => []);
}

function etcdText(members: readonly EtcdMember[]): string {
  const lines = members.map(({ name, address, role, healthy, problem }) => {
    return [name || '(new)', role, healthy ? 'healthy' : `PROBLEM: ${problem}`, address];
  });
  return lines.length === 0 ? '' : `\n${renderTable(['etcd', 'role', 'health', 'address'], lines)}`;
}

/** How many conflicts of a multi-primary database are logged, and when the last one happened. */
async function conflictsLine(client: NodeClient, database: string): Promise<string> {
  const { results } = await client.execute(database, [{ sql: 'SELECT count(*), max(at) FROM quorate_conflicts' }]);
  const [count, at] = results[0]?.rows[0] ?? [];
  return count === 0n
    ? 'conflicts      none\n'
    : `conflicts      ${count}, the last at ${at}: quorate conflicts list ${database}\n`;
}

/** Groups with their health; none if the node has no coordinator or the user has no permission. */
async function groupsOf(client: NodeClient, database: string): Promise<ListGroupsResponse> {
  try {
    return await client.groups.survey(database);
  } catch (error) {
    if (isQuorateError(error) && (error.code === 'NOT_IN_GROUP' || error.code === 'PERMISSION_DENIED')) {
      return { groups: [], survey: undefined };
    }
    throw error;
  }
}

function textOf(seen: ClusterDescription, database: string, size: OverviewSize): string {
  const { status, groups, etcd } = seen;
  const [one] = status.databases;
  if (database === '' || one === undefined) {
    return overviewText(seen, size) + etcdText(etcd);
  }
  const members = groups.map((group) => `\n${groupText(group)}`).join('');
  const warnings = versionWarnings(nodeViews(status, groups), size) + extensionWarning(status, size);
  return `${statusText(status)}${members}\n${detailText(one)}${storageText(one)}${warnings}`;
}

interface Watched {
  readonly ask: () => Promise<ClusterDescription>;
  /** Empty for all. */
  readonly database: string;
}

/** Refreshes the status until Ctrl-C. For a single replica, and for scripts, it ends when all replicas have their content. */
async function watchStatus(
  { runtime, streams }: CommandContext,
  { ask, database }: Watched,
  print: (seen: ClusterDescription) => void,
): Promise<void> {
  using stop = stopSignal();
  while (!stop.signal.aborted) {
    const seen = await ask();
    print(seen);
    const replicas = seen.status.databases.flatMap(({ replicator }) => replicator ?? []);
    const awaitsReplicas = streams.terminal === undefined || (database !== '' && replicas.length > 0);
    if (awaitsReplicas && replicas.every(isReady)) {
      return;
    }
    await runtime.timers.sleep(watchIntervalMs, stop.signal).catch(() => {});
  }
}

/** Lets scripts detect a diverged replica or member by the exit code. */
function refuseDivergence(databases: readonly DatabaseStatus[]): void {
  const diverged = databases.filter(
    ({ lastError, replicator, differences, multi }) =>
      [lastError?.code, multi?.lastError?.code].includes('DIVERGED') ||
      replicator?.state === 'diverged' ||
      differences !== undefined,
  );
  if (diverged.length > 0) {
    const names = diverged.map(({ database }) => database).join(', ');
    const [{ differences, multi } = {}] = diverged;
    const memberHint = multi?.lastError?.code === 'DIVERGED' ? multi.lastError.hint : undefined;
    const hint = differences?.hint ?? memberHint ?? 'To repair it, see docs/divergence.md.';
    throw new QuorateError('DIVERGED', `diverged: ${names}`, { hint });
  }
}

export function addDigestCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('digest <database>')
    .description('Print a SHA-256 hash of a database. It is the same on all nodes at the same transaction.');
  onServer(context, command, {}, ['digest defaultdb']).run(async ({ client, json }, database: string) => {
    const { txId, digest } = await client.digest(database);
    const hex = digest.toString('hex');
    context.print(json, { database, txId, digest: hex }, () => `${hex}  ${database} at transaction ${txId}\n`);
  });
}

const outcomeOptions = defineOptions('Transaction', {
  term: option.integer({ default: 0, min: 0 }, 'Term of the transaction, from the error or response; 0 if unknown.'),
});

export function addOutcomeCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('outcome <database> <tx>')
    .description('Show whether a transaction was committed after COMMIT_IN_DOUBT: committed, waiting or absent.');
  onServer(context, command, outcomeOptions, ['outcome shop 12 --term 3']).run(
    async ({ client, json, term }, database: string, tx: string) => {
      const txId = parseTxId(tx, 'Use the number and the term from the error (txId, term).');
      const outcome = await client.outcome(database, txId, term);
      context.print(json, { database, txId, outcome }, () => `transaction ${txId} of ${database} is ${outcome}\n`);
    },
  );
}

/** @throws QuorateError INVALID_ARGUMENT */
export function parseTxId(text: string, hint: string): number {
  if (!/^[1-9]\d{0,15}$/.test(text)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid transaction: ${JSON.stringify(text)}`, { hint });
  }
  return Number(text);
}
