import type { Command } from 'commander';
import { defineOptions, type OptionValues, option } from '../../config/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { groupJson, systemDatabaseName } from '../../node/interface.ts';
import type { ChangeGroupRequest, DatabaseStatus, Group, GroupMember } from '../../proto/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { awaitCoordinator } from '../coordinator-wait.ts';
import { groupText, lostText } from './group-text.ts';
import { addMove } from './move-command.ts';

const memberOptions = defineOptions('Member', {
  priority: option.integer(
    { min: -100, max: 100 },
    'Between members with the same data, the one with the higher priority becomes primary (default: 0).',
  ),
  nofailover: option.boolean('Never elect this member automatically.'),
  nosync: option.boolean('Do not count acknowledgements of this member, and never make it primary.'),
  witness: option.boolean('This member only votes and holds no data.'),
});

const ruleOptions = defineOptions('Rules', {
  acks: option.choice(
    { choices: ['async', 'sync', 'quorum', 'applied', 'bucket'] },
    'When a write is acknowledged (default: quorum, once a majority of the members has it).',
  ),
  ackCount: option.integer(
    { min: 1, max: 100 },
    'Number of members besides the primary that must acknowledge, at levels sync and applied (default: 1).',
  ),
  whenShort: option.choice(
    { choices: ['block', 'degrade'] },
    'Behaviour when too few members acknowledge: block makes writes wait; degrade switches to async after a delay. With degrade, failover is not safe unless the coordinator is a bucket, where degrade means that a lone node does not wait for the bucket.',
  ),
  automatic: option.boolean('Whether members elect a new primary automatically (default: true).'),
  failoverMaxLag: option.integer(
    { min: 0, max: 1_000_000_000 },
    'Maximum number of transactions that a failover may lose if it cannot rule out data loss, as in async mode.',
  ),
  leaseMs: option.duration(
    { min: 500, max: 60_000 },
    'How long a primary may go without a heartbeat before it is replaced (default: 1500ms).',
  ),
});

const allOptions = defineOptions('Databases', {
  all: option.boolean({ default: false }, 'All databases, including systemdb with the users.'),
});

const createOptions = {
  ...allOptions,
  ...ruleOptions,
  ...pickMember(['priority', 'nofailover']),
} as const;
const joinOptions = {
  ...allOptions,
  ...defineOptions('Member', {
    replace: option.boolean(
      { default: false },
      'Replace the dead member that has the same name as this node, and keep its options.',
    ),
  }),
  ...memberOptions,
} as const;
const updateOptions = {
  ...ruleOptions,
  ...defineOptions('Rules', {
    noMaxLag: option.boolean(
      { default: false },
      'Remove the limit of --failover-max-lag: no failover may lose transactions.',
    ),
    newDatabases: option.boolean(
      'For the group of systemdb: whether new databases on any member get a group with the same members and rules.',
    ),
  }),
} as const;
const leaveOptions = {
  ...allOptions,
  ...defineOptions('Member', {
    member: option.string('Name or ID of the member (default: the node that the command connects to).'),
  }),
} as const;
const pauseOptions = defineOptions('Pause', {
  forMs: option.duration({ default: 3_600_000, min: 1_000, max: 604_800_000 }, 'How long to pause.'),
});

const listOptions = defineOptions('Groups', {
  all: option.boolean({ default: false }, 'All groups of the cluster, including idle ones.'),
});

function pickMember<K extends keyof typeof memberOptions>(keys: readonly K[]): Pick<typeof memberOptions, K> {
  return Object.fromEntries(keys.map((key) => [key, memberOptions[key]])) as Pick<typeof memberOptions, K>;
}

export function addGroupCommands(program: Command, context: CommandContext): void {
  const group = program.command('group').description('Manage replication groups.');
  addCreate(group, context);
  addJoin(group, context);
  addLeave(group, context);
  addUpdate(group, context);
  addList(group, context);
  addPause(group, context);
  addMove(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group
    .command('create [database]')
    .description('Create a replication group for a database. Run this on its primary.');
  onServer(context, command, createOptions, [
    'group create shop',
    'group create shop --acks sync --failover-max-lag 100',
    'group create --all',
  ]).run(async ({ client, json, all, ...options }, database: string | undefined) => {
    const rules = { ...rulesOf(options), self: newMember(options) };
    for (const name of await selectDatabases(database, all, () => groupless(client))) {
      const newDatabases = all && name === systemDatabaseName ? true : undefined;
      printGroup(context, json, await client.groups.create({ database: name, newDatabases, ...rules }));
    }
    const groups = all ? await client.groups.list() : [];
    if (groups.some((one) => one.database === systemDatabaseName && !one.newDatabases)) {
      await client.groups.update({ ...noChanges, database: systemDatabaseName, newDatabases: true });
    }
  });
}

function addJoin(group: Command, context: CommandContext): void {
  const command = group
    .command('join [database]')
    .description('Add this node to a group. It copies the database from the primary.');
  onServer(context, command, joinOptions, [
    'group join shop',
    'group join shop --witness',
    'group join shop --priority 10',
    'group join --all',
    'group join --all --replace',
  ]).run(
    async ({ client, json, all, replace, priority, nofailover, nosync, witness }, database: string | undefined) => {
      const given = { priority, nofailover, nosync, witness };
      const keepsOptions = replace && Object.values(given).every((value) => value === undefined);
      const self = keepsOptions ? undefined : newMember(given);
      let lost = '';
      await inEach(await selectDatabases(database, all, () => groupsOf(client, '', false)), 'join', async (name) => {
        printGroup(context, json, await client.groups.join({ database: name, self, replace }));
        // Joining the group of systemdb may have ended the login.
        lost ||= lostText(await client.groups.list(name, false, true).catch(() => []));
      });
      context.streams.err(lost === '' ? '' : `to remove  ${lost}\n`);
    },
  );
}

const maxNamedFailures = 10;

/** Joins or leaves all groups, even if some fail. @throws QuorateError at the end, with the first failures */
async function inEach(
  names: readonly string[],
  verb: 'join' | 'leave',
  action: (name: string) => Promise<void>,
): Promise<void> {
  const failures = new Map<string, QuorateError>();
  for (const name of names) {
    await action(name).catch((error: unknown) => failures.set(name, asQuorateError(error)));
  }
  const [first] = failures.values();
  if (first === undefined) {
    return;
  }
  if (names.length === 1) {
    throw first;
  }
  const reasons = [...failures].slice(0, maxNamedFailures).map(([name, { message }]) => `${name} (${message})`);
  const more = failures.size > reasons.length ? ` and ${failures.size - reasons.length} more` : '';
  const text = `failed to ${verb} ${failures.size} of ${names.length} groups: ${reasons.join(', ')}${more}`;
  throw new QuorateError(first.code, text, { hint: first.hint });
}

/** The given database or, with `--all`, all of them. @throws QuorateError INVALID_ARGUMENT */
async function selectDatabases(
  database: string | undefined,
  all: boolean,
  every: () => Promise<string[]>,
): Promise<string[]> {
  if ((database === undefined) !== all) {
    throw new QuorateError('INVALID_ARGUMENT', 'specify either a database or --all');
  }
  return database === undefined ? await every() : [database];
}

/** Primaries of a node without a group, except those that collect several sources. systemdb is last, because joining its group may invalidate tokens. */
async function groupless(client: NodeClient): Promise<string[]> {
  const [{ databases }, groups] = await Promise.all([client.status(), client.groups.list('', true)]);
  const taken = new Set(groups.map((one) => one.database));
  const canHaveGroup = ({ role, publication }: DatabaseStatus) =>
    role === 'primary' && (publication?.sources ?? []).length === 0;
  return usersLast(databases.filter((one) => canHaveGroup(one) && !taken.has(one.database)).map((one) => one.database));
}

/** Groups to which a member belongs or not. @param member name or ID; the node itself if empty */
async function groupsOf(client: NodeClient, member: string, belongs = true): Promise<string[]> {
  const wanted = member === '' ? (await client.status()).nodeId : member;
  const isIn = ({ members }: Group) => members.some(({ nodeId, name }) => [nodeId, name].includes(wanted));
  const groups = await client.groups.list('', true);
  return usersLast(groups.filter((group) => isIn(group) === belongs).map((one) => one.database));
}

function usersLast(names: readonly string[]): string[] {
  return [
    ...names.filter((name) => name !== systemDatabaseName),
    ...names.filter((name) => name === systemDatabaseName),
  ];
}

function addLeave(group: Command, context: CommandContext): void {
  const command = group.command('leave [database]').description('Remove a member from a group. It keeps its data.');
  onServer(context, command, leaveOptions, [
    'group leave shop',
    'group leave shop --member node3',
    'group leave --all --member node3',
  ]).run(async ({ client, json, all, member = '' }, database: string | undefined) => {
    await inEach(await selectDatabases(database, all, () => groupsOf(client, member)), 'leave', async (name) =>
      printGroup(context, json, await client.groups.leave({ database: name, member })),
    );
  });
}

function addUpdate(group: Command, context: CommandContext): void {
  const command = group.command('update <database>').description('Change the rules of a group. No restart needed.');
  onServer(context, command, updateOptions, [
    'group update shop --acks quorum',
    'group update shop --automatic=false',
  ]).run(async ({ client, json, noMaxLag, newDatabases, ...rules }, database: string) => {
    const change = { database, remove: '', ...rulesOf(rules), clearMaxLag: noMaxLag, newDatabases };
    await updateGroup(context, { client, json }, change);
  });
}

/** Sets rules of a group, and prints it. */
async function updateGroup(
  context: CommandContext,
  { client, json }: { readonly client: NodeClient; readonly json: boolean },
  change: ChangeGroupRequest,
): Promise<void> {
  printGroup(context, json, await awaitCoordinator(context, { json }, () => client.groups.update(change)));
}

function addList(group: Command, context: CommandContext): void {
  const command = group
    .command('list [database]')
    .description('Show a group with its members and primary, or all groups of a node that are not idle.');
  onServer(context, command, listOptions, ['group list', 'group list shop --json', 'group list --all']).run(
    async ({ client, json, all }, database: string | undefined) => {
      const groups = await awaitCoordinator(context, { json }, () => client.groups.list(database, all, true));
      context.print(json, groups.map(groupJson), () => groups.map(groupText).join('\n'));
    },
  );
}

function addPause(group: Command, context: CommandContext): void {
  const pause = group.command('pause <database>').description('Pause automatic failover.');
  onServer(context, pause, pauseOptions, ['group pause shop --for 30m']).run(
    async ({ client, json, forMs }, database: string) => {
      await updateGroup(context, { client, json }, { ...noChanges, database, pauseMs: forMs });
    },
  );
  const resume = group.command('resume <database>').description('Resume automatic failover.');
  onServer(context, resume, {}, ['group resume shop']).run(async ({ client, json }, database: string) => {
    await updateGroup(context, { client, json }, { ...noChanges, database, pauseMs: 0 });
  });
}

const noChanges: ChangeGroupRequest = { database: '', remove: '', clearMaxLag: false, leaseMs: 0 };

function rulesOf({ automatic, failoverMaxLag, leaseMs = 0, ...given }: OptionValues<typeof ruleOptions>) {
  const { acks = '', ackCount = 0, whenShort = '' } = given;
  const isGiven = [given.acks, given.ackCount, given.whenShort].some((value) => value !== undefined);
  const level = { level: acks, acks: ackCount, whenShort, degradeAfterMs: 0, timeoutMs: 0 };
  return { acks: isGiven ? level : undefined, automatic, maxLag: failoverMaxLag, leaseMs };
}

/** The member options that come from the command; the node adds the rest. */
function newMember(
  given: Partial<Record<'nofailover' | 'nosync' | 'witness', boolean | undefined>> & { priority: number | undefined },
): GroupMember {
  const { priority = 0, nofailover = false, nosync = false, witness = false } = given;
  const own = { nodeId: '', name: '', host: '', port: 0, httpUrl: '', zone: '', learner: false };
  return { ...own, priority, nofailover, nosync, witness };
}

function printGroup(context: CommandContext, json: boolean, group: Group): void {
  context.print(json, groupJson(group), () => groupText(group));
}
