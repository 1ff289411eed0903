import process from 'node:process';
import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { defaultDatabaseName } from '../../node/interface.ts';
import { type CommandContext, collect, onServer } from '../command-context.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { defaultHistoryFile, InteractiveShell, ShellHistory } from './interactive-shell.ts';
import { LoadProgress } from './load-progress.ts';
import { resultModes } from './result-text.ts';
import { linesOf } from './script-lines.ts';
import { ShellScripts } from './shell-scripts.ts';
import { ShellSession } from './shell-session.ts';

const options = defineOptions('Shell', {
  mode: option.choice({ choices: resultModes }, 'Output mode (default: table, or json with --json).'),
  historyFile: option.path(
    { placeholder: 'FILE' },
    'File for the history of typed lines (default: shell-history in $XDG_STATE_HOME/quorate).',
  ),
  historyLines: option.integer(
    { default: 1_000, max: 100_000 },
    'Number of lines to keep in the history; 0 turns it off.',
  ),
});

export function addShellCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('shell [database]')
    .description('Open an SQL prompt. With piped input or -c, run that and stop at the first error.')
    .option('-c, --command <sql>', 'Run this SQL or dot command, then exit; repeatable.', collect, []);
  onServer(context, command, options, [
    'shell',
    'shell shop --host 10.0.0.5',
    'shell shop -c "SELECT * FROM products" --mode csv',
    'shell shop -c .dump > shop.sql',
    'shell shop-copy < shop.sql',
  ]).run(async (values, database: string = defaultDatabaseName, flags: { command: string[] }) => {
    const { client, json, mode, historyFile, historyLines, host, port } = values;
    const { streams } = context;
    const isInteractive = flags.command.length === 0 && process.stdin.isTTY && streams.terminal !== undefined;
    using progress = new LoadProgress(streams, context.runtime.clock);
    using session = new ShellSession({
      client,
      streams,
      database,
      mode: mode ?? (json ? 'json' : 'table'),
      isInteractive,
      onPrint: () => progress.end(),
    });
    await session.use(database);
    if (isInteractive) {
      const history = new ShellHistory(historyFile ?? defaultHistoryFile(context.env), historyLines);
      await runInteractive(session, history, `${host}:${port}`);
    } else {
      await runScript(session, flags.command, progress);
    }
  });
}

async function runInteractive(session: ShellSession, history: ShellHistory, address: string): Promise<void> {
  session.print(`Connected to ${address}. End SQL with a semicolon. Type .help for commands, Ctrl-D to exit.\n`);
  await new InteractiveShell(session, history).run();
  if (session.end()) {
    session.print('the open transaction was rolled back\n');
  }
}

/** @throws QuorateError the first error; TRANSACTION_CLOSED if the script leaves a transaction open */
async function runScript(session: ShellSession, commands: readonly string[], progress: LoadProgress): Promise<void> {
  using stop = stopSignal();
  // Ends the wait for the next line.
  stop.signal.addEventListener('abort', () => process.stdin.destroy(), { once: true });
  const parts =
    commands.length === 0 ? [progress.count(linesOf(process.stdin))] : commands.map((text) => text.split('\n'));
  await new ShellScripts(session).runInput(parts, stop.signal);
}
