/** The commands that show and change how databases are spread over the nodes of a cluster. docs/scaling.md is their guide. */
import type { Command } from 'commander';
import { defineOptions, type OptionValues, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { placementLimits } from '../../node/interface.ts';
import type { ChangePlacementRequest, ZoneList } from '../../proto/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { awaitCoordinator } from '../coordinator-wait.ts';
import { writeProblems } from '../terminal/output.ts';
import { ProgressLine } from '../terminal/progress-line.ts';
import { type Drain, waitForDrain } from './drain-wait.ts';
import { dryRunText, hindrancesText, placementText, planSizeText } from './placement-text.ts';

/** The settings of a cluster, which `cluster create` takes, too. */
export const clusterPlacementOptions = defineOptions('Placement', {
  copies: option.string(
    { placeholder: 'N' },
    `Number of copies of each database: 1 to ${placementLimits.maxCopies}, or all (the default for a new cluster).`,
  ),
  repairAfterMs: option.duration(
    { min: placementLimits.minRepairAfterMs },
    'How long a node may be unreachable before its copies are rebuilt on other nodes (default for a new cluster: 10m).',
  ),
});

const dryRunOptions = defineOptions('Placement', {
  dryRun: option.boolean({ default: false }, 'Only show the resulting moves and their sizes.'),
});

const settingsOptions = {
  ...clusterPlacementOptions,
  ...defineOptions('Placement', {
    pause: option.boolean({ default: false }, 'Pause moves, including repairs. Moves in progress finish.'),
    resume: option.boolean({ default: false }, 'Resume moves.'),
  }),
  ...dryRunOptions,
} as const;

const drainOptions = {
  ...defineOptions('Placement', {
    primariesOnly: option.boolean({ default: false }, 'Move only its primaries, which is enough for a restart.'),
    wait: option.boolean({ default: true }, 'Show the progress until the node is drained.'),
  }),
  ...dryRunOptions,
} as const;

const ruleOptions = {
  ...defineOptions('Placement', {
    copies: option.string(
      { placeholder: 'N' },
      `Number of copies of this database: 1 to ${placementLimits.maxCopies}, or default for the cluster setting.`,
    ),
    zones: option.string({ placeholder: 'ZONES' }, 'Zones that may hold copies, comma-separated, or any.'),
    unpin: option.boolean(
      { default: false },
      'Allow the database to move even if an application has opened it or its primary was chosen manually.',
    ),
  }),
  ...dryRunOptions,
} as const;

/** The change that the flags ask for; undefined if they ask for none. @throws QuorateError INVALID_ARGUMENT */
export function settingsChange({
  copies,
  repairAfterMs,
}: OptionValues<typeof clusterPlacementOptions>): Pick<ChangePlacementRequest, 'copies' | 'repairAfterMs'> | undefined {
  const isGiven = copies !== undefined || repairAfterMs !== undefined;
  return isGiven ? { copies: parseCopies(copies, 'all'), repairAfterMs } : undefined;
}

/** @param resetWord ends the setting, for which a request has 0 */
function parseCopies(text: string | undefined, resetWord: string): number | undefined {
  if (text === undefined || text === resetWord) {
    return text === undefined ? undefined : 0;
  }
  if (!/^[1-9]\d*$/.test(text) || Number(text) > placementLimits.maxCopies) {
    throw new QuorateError('INVALID_ARGUMENT', `--copies: invalid number of copies: ${JSON.stringify(text)}`, {
      hint: `Use a number from 1 to ${placementLimits.maxCopies}, or ${resetWord}. Three copies survive the loss of one machine.`,
    });
  }
  return Number(text);
}

/** Parses `--zones`; `any` is an empty list. @throws QuorateError INVALID_ARGUMENT */
export function parseZones(text: string | undefined): ZoneList | undefined {
  const names = text === 'any' ? [] : text?.split(',').map((name) => name.trim());
  if (names?.includes('')) {
    throw new QuorateError('INVALID_ARGUMENT', `--zones: a name is missing in ${JSON.stringify(text)}`, {
      hint: 'Separate the zones with commas, or end the restriction with --zones any.',
    });
  }
  return names && { names };
}

/** Adds `placement`, `drain` and `undrain` to the command `cluster`. */
export function addPlacementCommands(group: Command, context: CommandContext): void {
  addSettings(group, context);
  addDrain(group, context);
  addUndrain(group, context);
}

function addSettings(group: Command, context: CommandContext): void {
  const command = group
    .command('placement')
    .description('Show how databases are distributed across nodes, or change the number of copies.');
  onServer(context, command, settingsOptions, [
    'cluster placement',
    'cluster placement --copies 3 --dry-run',
    'cluster placement --repair-after 1h',
    'cluster placement --pause',
  ]).run(async ({ client, json, pause, resume, dryRun, ...values }) => {
    if (pause && resume) {
      throw new QuorateError('INVALID_ARGUMENT', '--pause and --resume contradict each other', {
        hint: 'Use one of them.',
      });
    }
    const change = pause || resume ? { ...settingsChange(values), paused: pause } : settingsChange(values);
    const status = await awaitCoordinator(context, { json }, () =>
      change === undefined
        ? client.nodes.placement({ plan: true })
        : client.nodes.changePlacement({ ...change, dryRun }),
    );
    context.print(json, status, () => (dryRun ? dryRunText(status) : placementText(status)));
  });
}

function addDrain(group: Command, context: CommandContext): void {
  const command = group
    .command('drain <name>')
    .description('Move the primaries and copies of a node to the others, before maintenance or removal.');
  onServer(context, command, drainOptions, [
    'cluster drain four --dry-run',
    'cluster drain four',
    'cluster drain two --primaries-only',
  ]).run(async ({ client, json, primariesOnly, dryRun, wait }, name: string) => {
    const scope = primariesOnly ? 'primaries' : 'copies';
    const status = await awaitCoordinator(context, { json }, () =>
      client.nodes.changePlacement({ drain: { node: name, scope }, dryRun }),
    );
    if (dryRun || !wait) {
      const started = `draining ${name} in the background; moves: ${planSizeText(status.plan)}\n`;
      return context.print(json, status, () => (dryRun ? dryRunText(status) : started + hindrancesText(status)));
    }
    const nodes: Drain['nodes'] = {
      placement: (request) => awaitCoordinator(context, { json }, () => client.nodes.placement(request)),
      etcdMembers: () => awaitCoordinator(context, { json }, () => client.nodes.etcdMembers()),
    };
    await followDrain(context, { nodes, node: name, scope }, { json });
  });
}

async function followDrain(
  context: CommandContext,
  drain: Pick<Drain, 'nodes' | 'node' | 'scope'>,
  { json }: { readonly json: boolean },
): Promise<void> {
  const { runtime, streams } = context;
  const { node: name, scope } = drain;
  using progress = new ProgressLine(streams, runtime.clock);
  const onProgress = (step: string, text: string) => (json ? undefined : progress.show(step, text));
  const { status, keepsVote } = await waitForDrain({ ...drain, runtime, onProgress });
  progress.end();
  context.print(json, { ...status, keepsVote }, () => {
    const lines = [
      scope === 'copies' ? `${name} is drained: it has only the built-in databases` : `${name} leads no database`,
      keepsVote &&
        `${name} keeps its vote in etcd, because no other machine has taken it. Check etcd before you stop it: quorate status`,
      `To use it again: quorate cluster undrain ${name}`,
      scope === 'copies' && `To remove it, stop its server and run: quorate cluster remove ${name}`,
    ];
    return `${lines.filter(Boolean).join('\n')}\n`;
  });
}

function addUndrain(group: Command, context: CommandContext): void {
  const command = group
    .command('undrain <name>')
    .description('Allow a drained node to receive copies and primaries again.');
  onServer(context, command, {}, ['cluster undrain four']).run(async ({ client, json }, name: string) => {
    const status = await awaitCoordinator(context, { json }, () =>
      client.nodes.changePlacement({ drain: { node: name, scope: '' } }),
    );
    context.print(json, status, () => `${name} is in service; moves: ${planSizeText(status.plan)}\n`);
  });
}

/** Adds `placement` to the command `database`. */
export function addDatabasePlacementCommand(group: Command, context: CommandContext): void {
  const command = group
    .command('placement <database>')
    .description('Show which nodes hold a database, set its number of copies, or restrict it to zones.');
  onServer(context, command, ruleOptions, [
    'database placement shop',
    'database placement shop --copies 5',
    'database placement shop --zones eu-1,eu-2,eu-3 --dry-run',
    'database placement shop --copies default --zones any --unpin',
  ]).run(async ({ client, json, copies, zones, unpin, dryRun }, database: string) => {
    if (copies === undefined && zones === undefined && !unpin) {
      return await showRule(context, { client, json }, database);
    }
    const rule = { database, copies: parseCopies(copies, 'default'), zones: parseZones(zones), unpin };
    const status = await awaitCoordinator(context, { json }, () =>
      client.nodes.changePlacement({ database: rule, dryRun }),
    );
    const unknown = rule.zones?.names.filter((name) => status.nodes.every(({ zone }) => zone !== name)) ?? [];
    writeProblems(
      context.streams,
      unknown.map((zone) => `no machine is in the zone ${zone}`),
    );
    const changed = `changed the placement of ${database}; moves: ${planSizeText(status.plan)}\n`;
    context.print(json, status, () => (dryRun ? dryRunText(status) : changed + hindrancesText(status)));
  });
}

/** @throws QuorateError DATABASE_NOT_FOUND; NOT_IN_GROUP unless the cluster places it */
async function showRule(
  context: CommandContext,
  { client, json }: { readonly client: NodeClient; readonly json: boolean },
  database: string,
): Promise<void> {
  const { nodes } = (await client.clusterStatus()).databases.find((one) => one.database === database) ?? {};
  if (nodes === undefined) {
    await client.status(database);
    throw new QuorateError('NOT_IN_GROUP', `${database} has no rule, because no cluster places it`, {
      hint: 'To give it one, add --copies or --zones.',
    });
  }
  const lines = [
    `nodes:   ${nodes.names.join(', ')}`,
    `primary: ${nodes.primary || 'none'}`,
    `copies:  ${nodes.copies ?? 'as the cluster says'}`,
    `zones:   ${nodes.zones.join(', ') || 'any'}`,
  ];
  context.print(json, { database, ...nodes }, () => `${lines.join('\n')}\n`);
}
