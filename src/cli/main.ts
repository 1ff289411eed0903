import { once } from 'node:events';
import process from 'node:process';
import { Command, CommanderError } from 'commander';
import { addFlags } from '../config/interface.ts';
import { asQuorateError, exitCodeOf, QuorateError } from '../errors/interface.ts';
import { commit, version } from '../node/interface.ts';
import { fileError } from '../runtime/interface.ts';
import { addLoginCommand } from './access/login-command.ts';
import { addTlsCommands } from './access/tls-commands.ts';
import { addTokenCommands } from './access/token-commands.ts';
import { addUserCommands } from './access/user-commands.ts';
import { addBackupCommands } from './backup/backup-commands.ts';
import { addRestoreCommand } from './backup/restore-command.ts';
import { addRestoreRowsCommand } from './backup/restore-rows-command.ts';
import { addTransactionsCommand } from './backup/transactions-command.ts';
import { addChangesCommand } from './changes/changes-command.ts';
import { addConsumerCommands } from './changes/consumer-commands.ts';
import { addDeadLetterCommands } from './changes/dead-letter-commands.ts';
import { clientOptions } from './client-options.ts';
import { addClusterCommands } from './cluster/cluster-commands.ts';
import { CommandContext } from './command-context.ts';
import { addCompletionCommand } from './completion-command.ts';
import { addDashboardCommand } from './dashboard-command.ts';
import { addDatabaseCommands } from './databases/database-commands.ts';
import { addRepairCommand } from './databases/repair-command.ts';
import { addReplicateCommand } from './databases/replicate-command.ts';
import { addVerifyCommand } from './databases/verify-command.ts';
import { addFailoverCommands } from './groups/failover-commands.ts';
import { addGroupCommands } from './groups/group-commands.ts';
import { addMigrateCommand } from './migrations/migrate-command.ts';
import { addConflictCommands } from './multi-primary/conflict-commands.ts';
import { addMultiCommands } from './multi-primary/multi-commands.ts';
import { addPublicationCommands } from './multi-primary/publication-commands.ts';
import { addResolverCommands } from './multi-primary/resolver-commands.ts';
import { addSubscriptionCommands } from './multi-primary/subscription-commands.ts';
import { addQueryCommand } from './query-command.ts';
import { handleRepeatedFlags } from './repeated-flags.ts';
import { addServerCommand } from './server-command.ts';
import { addSettingsCommand } from './settings-command.ts';
import { addShellCommand } from './shell/shell-command.ts';
import { shortenHelp } from './short-help.ts';
import { addEventsCommand } from './status/events-command.ts';
import { addDigestCommand, addOutcomeCommand, addStatusCommand } from './status/status-command.ts';
import { addTopCommand } from './status/top-command.ts';
import { type Streams, writeError } from './terminal/output.ts';

const defaultSize = { columns: 80, rows: 24 };

function processStreams(): Streams {
  const { stdout, stderr } = process;
  let failure: NodeJS.ErrnoException | undefined;
  stdout.on('error', (error) => {
    failure ??= error;
  });
  // The log of a server may be on a full disk.
  stderr.on('error', () => {});
  return {
    out: (text) => stdout.write(text),
    err: (text) => stderr.write(text),
    async drained() {
      const error = failure ?? stdout.errored;
      // In `quorate query … | head`, `head` closes the pipe early. That is not an error.
      if (error && !('code' in error && error.code === 'EPIPE')) {
        throw fileError('write', 'standard output', error);
      }
      if (stdout.writableNeedDrain && !stdout.destroyed) {
        await Promise.race([once(stdout, 'drain'), once(stdout, 'close')]);
      }
    },
    get terminal() {
      // Terminals of unknown size report 0.
      const { isTTY, columns, rows } = stdout;
      return isTTY ? { columns: columns || defaultSize.columns, rows: rows || defaultSize.rows } : undefined;
    },
  };
}

const helpCommand = ['help [command]', 'Show help for a command.'] as const;

type AddCommand = (program: Command, context: CommandContext) => void;

/** What adds each command, in the order of the help. */
const commandGroups: Readonly<Record<string, Readonly<Record<string, AddCommand>>>> = {
  'Servers and clusters': {
    server: addServerCommand,
    cluster: addClusterCommands,
  },
  'Databases and SQL': {
    database: addDatabaseCommands,
    query: addQueryCommand,
    shell: addShellCommand,
    migrate: addMigrateCommand,
  },
  Monitoring: {
    status: addStatusCommand,
    dashboard: addDashboardCommand,
    top: addTopCommand,
    events: addEventsCommand,
    settings: addSettingsCommand,
  },
  'Backup and restore': {
    backup: addBackupCommands,
    restore: addRestoreCommand,
    transactions: addTransactionsCommand,
    'restore-rows': addRestoreRowsCommand,
  },
  Access: {
    login: addLoginCommand,
    user: addUserCommands,
    token: addTokenCommands,
    tls: addTlsCommands,
  },
  'Replication and failover': {
    group: addGroupCommands,
    explain: addFailoverCommands,
    switchover: addFailoverCommands,
    failover: addFailoverCommands,
    replicate: addReplicateCommand,
  },
  Consistency: {
    verify: addVerifyCommand,
    repair: addRepairCommand,
    digest: addDigestCommand,
    outcome: addOutcomeCommand,
  },
  'Change streams': {
    changes: addChangesCommand,
    consumer: addConsumerCommands,
    'dead-letters': addDeadLetterCommands,
  },
  'Multi-primary and partial replication': {
    multi: addMultiCommands,
    conflicts: addConflictCommands,
    resolver: addResolverCommands,
    publication: addPublicationCommands,
    subscription: addSubscriptionCommands,
  },
};

/** Adds the command that is used, or all of them for help, completions and errors: that takes 30 ms. */
function addCommands(program: Command, context: CommandContext, name: string): void {
  const group = Object.values(commandGroups).find((commands) => Object.hasOwn(commands, name));
  if (group !== undefined) {
    group[name]?.(program, context);
    return;
  }
  for (const [heading, commands] of Object.entries(commandGroups)) {
    program.commandsGroup(`${heading}:`);
    for (const add of new Set(Object.values(commands))) {
      add(program, context);
    }
  }
  // Subcommands share the first help command, so the one under this heading must be a new one.
  program.commandsGroup('Other commands:').helpCommand(...helpCommand);
  addCompletionCommand(program, context);
}

/** @param isJson scripts get an error in JSON instead of the help that Commander prints for a missing command */
export function buildProgram(context: CommandContext, [name = '']: readonly string[], isJson: boolean): Command {
  const writeErr = isJson ? () => {} : context.streams.err;
  const program = new Command('quorate')
    .description('SQLite with replicas and automatic failover: run a server and manage it.')
    .version(
      commit === undefined ? version : `${version} (commit ${commit})`,
      '-V, --version',
      'Print the version and the commit of the build.',
    )
    .helpOption('-h, --help', 'Show help.')
    .helpCommand(...helpCommand)
    .enablePositionalOptions()
    .exitOverride()
    .configureOutput({ writeOut: context.streams.out, writeErr, outputError: () => {} });
  program.hook('preAction', (_, command) => refuseEmpty(command));
  addFlags(program, clientOptions);
  addCommands(program, context, name);
  handleRepeatedFlags(program);
  shortenHelp(program);
  return program;
}

/** An empty variable of a script must not mean "all databases" or "no condition". @throws QuorateError INVALID_ARGUMENT */
function refuseEmpty(command: Command): void {
  const texts = [
    ...command.args.map((text, i) => [command.registeredArguments[i]?.name() ?? 'argument', text] as const),
    ...command.options.map((option) => [option.long, command.getOptionValue(option.attributeName())] as const),
  ];
  const empty = texts.find(([, value]) => typeof value === 'string' && value.trim() === '');
  if (empty !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid value for ${empty[0]}: ${JSON.stringify(empty[1])}`, {
      hint: 'It is empty. Is a variable of your script not set?',
    });
  }
}

function usageError(error: CommanderError): QuorateError {
  // The value of a mistyped flag can be a secret.
  const text = error.message.replace(/^error: /, '').replace(/^(unknown option '[^=']*)=.*'/s, "$1'");
  const message = error.code === 'commander.help' ? 'missing command' : text;
  return new QuorateError('INVALID_ARGUMENT', message, {
    hint: 'For usage, run: quorate --help, or quorate COMMAND --help',
  });
}

/** Commander also throws after it has printed the help or the version. */
function hasPrintedHelp(thrown: unknown): thrown is CommanderError {
  return thrown instanceof CommanderError && (thrown.exitCode === 0 || thrown.code === 'commander.help');
}

/** Runs a command line and returns its exit code. Errors go to standard error. */
export async function main(argv: readonly string[], streams: Streams = processStreams()): Promise<number> {
  const isJson = argv.includes('--json');
  const program = buildProgram(new CommandContext(streams), argv, isJson);
  try {
    await program.parseAsync(argv, { from: 'user' });
    await streams.drained?.();
    return 0;
  } catch (thrown) {
    if (hasPrintedHelp(thrown) && (thrown.exitCode === 0 || !isJson)) {
      return thrown.exitCode === 0 ? 0 : exitCodeOf('INVALID_ARGUMENT');
    }
    const fallback = thrown instanceof Error && 'syscall' in thrown ? 'IO_ERROR' : 'INTERNAL';
    const error = thrown instanceof CommanderError ? usageError(thrown) : asQuorateError(thrown, fallback);
    writeError(streams, error, isJson);
    return exitCodeOf(error.code);
  }
}
