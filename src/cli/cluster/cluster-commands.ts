import path from 'node:path';
import type { Command } from 'commander';
import {
  backupOptions,
  configEntries,
  coordinatorOptions,
  defineOptions,
  formatDuration,
  type GivenOptions,
  nodeOptions,
  option,
  parseOptions,
  serverOptions,
  storedOptions,
  tlsOptions,
} from '../../config/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { type NewNode, prepareFirstNode, prepareJoiningNode, recoverCluster } from '../../node/interface.ts';
import type { ChangePlacementRequest } from '../../proto/interface.ts';
import type { Server } from '../../server/interface.ts';
import { outputOptions } from '../client-options.ts';
import { type CommandContext, describe, onServer } from '../command-context.ts';
import { awaitCoordinator } from '../coordinator-wait.ts';
import { folderOptions, runFolder } from '../server-command.ts';
import { readPassword } from '../terminal/prompts.ts';
import { addPlacementCommands, clusterPlacementOptions, settingsChange } from './placement-commands.ts';

const hour = 60 * 60 * 1000;

const defaultHttpPort = nodeOptions.httpPort.default;

/** Tokens that a new cluster gets: with two more nodes, it survives the loss of any one. */
const firstTokens = 2;

const formerCoordinatorOptions = {
  ...coordinatorOptions,
  allowPlainText: tlsOptions.allowPlainText,
  backupTo: backupOptions.backupTo,
  backupKeyFile: backupOptions.backupKeyFile,
} as const;

const tokenOptions = defineOptions('Joining', {
  joinTokenTtlMs: option.duration(
    { default: hour, min: 1_000, max: 24 * 24 * hour },
    'Lifetime of a single-use join token.',
  ),
});

const formerOptions = defineOptions('Joining', {
  fromConfig: option.path(
    { placeholder: 'FILE' },
    'Previous config file of a server that used another coordinator. Its options are kept, and its databases and groups are migrated.',
  ),
});

const preparingOptions = defineOptions('Joining', {
  prepareOnly: option.boolean(
    { default: false },
    'Prepare the data directory for an application or a service, without starting the server.',
  ),
});

const createOptions = {
  ...clusterPlacementOptions,
  ...tokenOptions,
  ...preparingOptions,
  ...formerOptions,
  ...storedOptions,
  ...outputOptions,
} as const;

const joinOptions = {
  ...defineOptions('Joining', {
    joinTokenFile: option.path(
      { placeholder: 'FILE', aliases: ['token-file'] },
      'File with the join token (default: QUORATE_JOIN_TOKEN, a prompt, or standard input).',
    ),
  }),
  ...preparingOptions,
  ...formerOptions,
  ...storedOptions,
  ...outputOptions,
} as const;

const newTokenOptions = {
  ...tokenOptions,
  ...defineOptions('Joining', {
    reusable: option.boolean(
      { default: false },
      'Create a token that any number of nodes can use until it is revoked, for automated node replacement.',
    ),
  }),
} as const;

export function addClusterCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('cluster')
    .description('Create a cluster with automatic failover, and add or remove nodes.');
  addCreate(group, context);
  addJoin(group, context);
  addToken(group, context);
  addRevoke(group, context);
  addPlacementCommands(group, context);
  addRemove(group, context);
  addRecover(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group
    .command('create')
    .description('Create a cluster and run its first node. To restart it: quorate server --dir DIR');
  describe(command, createOptions, [
    'cluster create --dir /var/lib/quorate',
    'cluster create --dir /var/lib/quorate --advertise-address 10.0.0.1 --backup-to s3://BUCKET/PREFIX',
    'cluster create --dir /var/lib/quorate --copies 3 --zone a',
    'cluster create --from-config /etc/quorate/quorate.json',
  ]).action(async () => {
    const parsed = context.parse(command, createOptions);
    const { json, joinTokenTtlMs, prepareOnly } = parsed.values;
    const placement = settingsChange(parsed.values);
    if (placement !== undefined && prepareOnly) {
      throw new QuorateError('INVALID_ARGUMENT', '--copies and --repair-after cannot be used with --prepare-only', {
        hint: 'A running cluster stores them. When the node runs, set them with: quorate cluster placement --copies N',
      });
    }
    const node = newNode(context, parsed);
    const dir = node.directory;
    await prepareFirstNode(node);
    const prepared = { json, dir, prepareOnly };
    await runPrepared(context, prepared, async (server) => {
      if (placement) {
        await setPlacement(server, placement);
      }
      await printTokens(context, server, { json, dir, joinTokenTtlMs });
    });
  });
}

/** Call this before other machines can join: without the settings, each of them would copy every database. */
async function setPlacement({ node }: Server, settings: Partial<ChangePlacementRequest>): Promise<void> {
  try {
    await node
      .requirePlacement()
      .commands.change({ drain: undefined, database: undefined, dryRun: false, ...settings });
  } catch (cause) {
    const { code, message, hint = '' } = asQuorateError(cause);
    const next = 'When the server runs, repeat --copies and --repair-after with "quorate cluster placement".';
    throw new QuorateError(code, message, { hint: `${hint} ${next}`.trim(), cause });
  }
}

interface TokenOutput {
  readonly json: boolean;
  readonly dir: string;
  readonly joinTokenTtlMs: number;
}

async function printTokens(context: CommandContext, server: Server, output: TokenOutput): Promise<void> {
  const { json, dir, joinTokenTtlMs } = output;
  const tokens: string[] = [];
  while (tokens.length < firstTokens) {
    tokens.push(await server.node.requireAdmission().createToken(joinTokenTtlMs));
  }
  const { port } = server.httpAddress;
  const host = server.node.options.cluster?.advertiseAddress ?? server.httpAddress.host;
  const address = port === defaultHttpPort ? host : `${host.includes(':') ? `[${host}]` : host}:${port}`;
  // Output that is not a terminal may be a log, whose readers could join the cluster.
  const tokensFile = path.join(path.resolve(dir), 'cluster', 'join-tokens');
  context.runtime.files.writeFileAtomicSync(tokensFile, Buffer.from(`${tokens.join('\n')}\n`), 0o600);
  const shownTokens = context.streams.terminal === undefined ? [] : tokens;
  context.print(json, { event: 'join-tokens', address, tokensFile }, () => {
    const password = path.join(path.resolve(dir), 'cluster', 'admin-password');
    const hasPassword = context.runtime.files.existsSync(password);
    const lines = [
      ...(hasPassword ? [`The password of the user admin is in ${password}`] : []),
      `To add a machine, run this on it within ${formatDuration(joinTokenTtlMs)}, and paste one of the tokens in ${tokensFile}. Each works once.`,
      `  quorate cluster join ${address} --dir ${path.resolve(dir)}`,
      ...shownTokens.map((token) => `  ${token}`),
    ];
    return `${lines.join('\n')}\n`;
  });
}

function addJoin(group: Command, context: CommandContext): void {
  const command = group
    .command('join <address>')
    .description(
      'Join a cluster and run this node. ADDRESS is an existing node: HOST, or HOST:PORT with its HTTP port. To restart it: quorate server --dir DIR',
    );
  describe(command, joinOptions, [
    'cluster join 10.0.0.1 --dir /var/lib/quorate',
    'cluster join 10.0.0.1 --dir /var/lib/quorate --join-token-file token',
  ]).action(async (address: string) => {
    const parsed = context.parse(command, joinOptions);
    const { json, joinTokenFile, prepareOnly } = parsed.values;
    const token = await readToken(context, joinTokenFile);
    const node = newNode(context, parsed);
    await prepareJoiningNode(node, address, token);
    await runPrepared(context, { json, dir: node.directory, prepareOnly });
  });
}

interface PreparedFolder extends Pick<TokenOutput, 'json' | 'dir'> {
  readonly prepareOnly: boolean;
}

/** Runs the server of a folder that is ready, unless an application will. What keeps it from starting may be mended, but the command cannot be repeated. */
async function runPrepared(
  context: CommandContext,
  { json, dir, prepareOnly }: PreparedFolder,
  onReady?: (server: Server) => Promise<void>,
): Promise<void> {
  if (prepareOnly) {
    const directory = path.resolve(dir);
    const next = `Open it in an application with Quorate.open({ directory: '${directory}' }), or run: quorate server --dir ${directory}`;
    context.print(json, { event: 'prepared', directory }, () => `${directory} is prepared. ${next}\n`);
    return;
  }
  try {
    await runFolder(context, dir, json, onReady);
  } catch (cause) {
    const { code, message, hint = '', details } = asQuorateError(cause);
    const next = `The folder is prepared, so continue with: quorate server --dir ${dir}`;
    throw new QuorateError(code, message, { hint: `${hint} ${next}`.trim(), details, cause });
  }
}

/** Tokens are no arguments, because all users of a machine can read those. */
async function readToken({ env, runtime }: CommandContext, file: string | undefined): Promise<string> {
  const given =
    file === undefined ? env['QUORATE_JOIN_TOKEN'] : Buffer.from(runtime.files.readFileSync(file)).toString();
  return (given || (await readPassword('Token: '))).trim();
}

function newNode(
  { runtime }: CommandContext,
  parsed: GivenOptions<typeof storedOptions & typeof formerOptions>,
): NewNode {
  const { settings, secrets } = configEntries(storedOptions, parsed);
  const { dir: directory, fromConfig } = parsed.values;
  if (fromConfig === undefined) {
    return { settings, secrets, directory, runtime };
  }
  const former = parseOptions(serverOptions, { flags: new Map([['config', fromConfig]]), files: runtime.files });
  const kept = configEntries(storedOptions, former);
  const folder = path.resolve(parsed.given.has('dir') ? directory : former.values.dir);
  if (!runtime.files.existsSync(path.join(folder, 'node.json'))) {
    throw new QuorateError('INVALID_ARGUMENT', `${folder} has no data of a server`, {
      hint: `Relative paths in ${fromConfig} begin in the current folder: run this where the server was started, or add --dir. Without data to keep, leave out --from-config.`,
    });
  }
  return {
    settings: { ...kept.settings, ...settings },
    secrets: { ...kept.secrets, ...secrets },
    formerCoordinator:
      former.values.coordinator === 'none' ? undefined : configEntries(formerCoordinatorOptions, former),
    directory: folder,
    runtime,
  };
}

function addToken(group: Command, context: CommandContext): void {
  const command = group.command('token').description('Create a join token for a new node.');
  onServer(context, command, newTokenOptions, ['cluster token', 'cluster token --reusable > token']).run(
    async ({ client, json, joinTokenTtlMs, reusable }) => {
      const token = await client.nodes.createJoinToken(reusable ? 0 : joinTokenTtlMs);
      context.print(json, { token }, () => `${token}\n`);
    },
  );
}

function addRevoke(group: Command, context: CommandContext): void {
  const command = group.command('revoke-tokens').description('Revoke all join tokens, including reusable ones.');
  onServer(context, command, {}, ['cluster revoke-tokens']).run(async ({ client, json }) => {
    const revoked = await awaitCoordinator(context, { json }, () => client.nodes.revokeJoinTokens());
    context.print(json, { revoked }, () => `revoked ${revoked} tokens\n`);
  });
}

const removeOptions = defineOptions('Removing', {
  force: option.boolean(
    { default: false },
    'Also remove the node from groups with too few members for a safe change. Writes that only the lost nodes had are lost.',
  ),
});

function addRemove(group: Command, context: CommandContext): void {
  const command = group
    .command('remove <name>')
    .description('Remove a node that is stopped or permanently lost. To replace it, use "cluster join" with its name.');
  onServer(context, command, removeOptions, ['cluster remove three']).run(
    async ({ client, json, force }, name: string) => {
      const { databases, mayLoseWrites } = await client.nodes.remove({ name, force });
      const loss =
        mayLoseWrites.length === 0 ? '' : `may lack writes that only lost machines had: ${mayLoseWrites.join(', ')}\n`;
      context.print(
        json,
        { name, databases, mayLoseWrites },
        () => `removed ${name}, which had ${databases.length} databases\n${loss}`,
      );
    },
  );
}

const recoverOptions = { dir: nodeOptions.dir, ...outputOptions } as const;

function addRecover(group: Command, context: CommandContext): void {
  const command = group
    .command('recover')
    .description(
      'Recover the cluster from this node after the majority is permanently lost. Writes that only the lost nodes had are lost. Stop the server first. The node continues alone, unless the cluster uses placement, which keeps the other nodes.',
    );
  describe(command, recoverOptions, ['cluster recover --dir /var/lib/quorate']).action(async () => {
    const { dir, json } = context.parse(command, recoverOptions).values;
    const recovery = await recoverCluster(folderOptions(context, dir), context.runtime);
    context.print(json, recovery, () => {
      const { databases, mayLoseWrites, lost, unusableEtcd, keptNodes } = recovery;
      if (keptNodes !== undefined) {
        return describeRecoveryWithMembers(recovery, dir);
      }
      const lines = [
        unusableEtcd &&
          `founded a new etcd with the groups of this machine, because its data was unusable: ${unusableEtcd}`,
        `this machine is the only one of ${databases.length} databases`,
        mayLoseWrites.length > 0 && `may lack writes that only the other machines had: ${mayLoseWrites.join(', ')}`,
        lost.length > 0 && `not on this machine, and lost: ${lost.join(', ')}`,
        `Now start its server: quorate server --dir ${dir}`,
      ];
      return `${lines.filter(Boolean).join('\n')}\n`;
    });
  });
}

/** The outcome of a recovery in a cluster that spreads its databases, and the next steps. */
function describeRecoveryWithMembers(recovery: Awaited<ReturnType<typeof recoverCluster>>, dir: string): string {
  const { databases, mayLoseWrites, unusableEtcd, keptNodes = [] } = recovery;
  const lines = [
    unusableEtcd && `founded a new etcd with the groups that this machine remembers: ${unusableEtcd}`,
    `this machine is the only member of etcd; ${databases.length} databases stay on their machines: ${keptNodes.join(', ')}`,
    mayLoseWrites.length > 0 && `were being moved or created, and may lack writes: ${mayLoseWrites.join(', ')}`,
    'The cluster is as this machine last saw it. A database that was created or moved later may be unavailable, or lack writes.',
    `Now start its server: quorate server --dir ${dir}`,
    'The other machines find it by themselves. When they all run, remove each lost one: quorate cluster remove NAME',
    'That command asks for --force if a database has too few copies left, and then names those that may lack writes.',
  ];
  return `${lines.filter(Boolean).join('\n')}\n`;
}
