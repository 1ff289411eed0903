/** Shortens the `--help` of commands with very many flags. Completions and suggestions for typos still use all flags. */
import { type Command, Help, Option } from 'commander';

const nodeFlags = [
  'dir',
  'node-name',
  'address',
  'port',
  'http-port',
  'admin-password-file',
  'log-level',
  'advertise-address',
  'backup-to',
  'backup-key-file',
  'backup-retention',
  'json',
];

const clusterFlags = [...nodeFlags, 'zone', 'prepare-only', 'from-config', 'tls-names'];

/** The flags that `--help` shows, by command. Other commands show all. */
const commonFlags: Readonly<Record<string, readonly string[]>> = {
  'quorate server': [
    ...nodeFlags,
    'config',
    'coordinator',
    'acks',
    'cluster-secret-file',
    'tls-cert',
    'tls-key',
    'tls-ca',
    'allow-plain-text',
  ],
  'quorate cluster create': [...clusterFlags, 'copies', 'repair-after', 'join-token-ttl', 'etcd-members'],
  'quorate cluster join': [...clusterFlags, 'join-token-file'],
};

/** Adds `--help-all` to a command and its subcommands, and limits `--help` to their common flags. */
export function shortenHelp(command: Command, path = command.name()): void {
  const common = commonFlags[path];
  command.addOption(new Option('--help-all', 'Show help with all flags.').hideHelp(common === undefined));
  command.on('option:help-all', () => command.configureHelp({}).help());
  if (common !== undefined) {
    const shown = new Set([...common, 'help', 'help-all']);
    command.configureHelp({ formatHelp: (_, helper) => shortHelp(command, helper, shown) });
  }
  for (const subcommand of command.commands) {
    shortenHelp(subcommand, `${path} ${subcommand.name()}`);
  }
}

function shortHelp(command: Command, helper: Help, shown: ReadonlySet<string>): string {
  const all = helper.visibleOptions(command);
  const common = all.filter((option) => shown.has(option.name()));
  helper.visibleOptions = () => common;
  const text = Help.prototype.formatHelp.call(helper, command, helper);
  return `${text}\nThese are the common flags. --help-all shows ${all.length - common.length} more.\n`;
}
