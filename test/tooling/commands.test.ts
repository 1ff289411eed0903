import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { before, describe, test } from 'node:test';
import { namedOptions, serverOptions, storedOptions } from '../../src/config/interface.ts';
import { runHere } from '../command-in-process.ts';

/** What a command prints. */
async function output(...args: string[]): Promise<string> {
  const { exitCode, stdout, stderr } = await runHere(args);
  assert.equal(exitCode, 0, stderr);
  return stdout;
}

/** The commands that `--help` shows, those inside others instead of these. */
async function commandsOf(...path: string[]): Promise<string[][]> {
  const [, list = ''] = (await output(...path, '--help')).split(/^(?:Commands|Servers and clusters):\n/m);
  const names = [...list.matchAll(/^ {2}([a-z-]+)/gm)].flatMap(([, name = '']) => (name === 'help' ? [] : [name]));
  const inside: string[][] = [];
  for (const name of names) {
    inside.push(...(await commandsOf(...path, name)));
  }
  return names.length === 0 ? [path] : inside;
}

describe('every command', () => {
  let commands: string[][] = [];
  before(async () => {
    commands = await commandsOf();
    assert.ok(commands.length > 40);
  });

  test('has help with examples', async () => {
    for (const command of commands) {
      const help = await output(...command, '--help');
      assert.match(help, new RegExp(`^Usage: quorate ${command.join(' ')} `));
      assert.match(help, new RegExp(`\\$ .*quorate ${command.join(' ')}`));
    }
  });

  test('is in the list of docs/cli.md', () => {
    const page = readFileSync(new URL('../../docs/cli.md', import.meta.url), 'utf8');
    const [, list = ''] = page.split('## All commands');
    const missing = commands.filter((command) => !list.includes(`\`quorate ${command.join(' ')}`));
    assert.deepEqual(missing, []);
  });

  test('is completed in each shell', async () => {
    for (const shell of ['bash', 'zsh', 'fish']) {
      const script = await output('completion', shell);
      const missing = commands.filter((command) => !script.includes(`quorate ${command.join(' ')}`));
      assert.deepEqual(missing, [], shell);
    }
  });
});

test('a server refuses --acks where it would have no effect', async () => {
  const { exitCode, stderr } = await runHere(['server', '--acks', 'quorum', '--dir', '/dev/null']);
  assert.equal(exitCode, 2);
  assert.match(stderr, /requires --coordinator bucket/);
});

test('the help lists the commands in groups', async () => {
  const help = await output('--help');
  assert.match(help, /^Backup and restore:\n {2}backup /m);
  assert.doesNotMatch(help, /^Commands:/m);
  assert.equal(await output('--help-all'), help);
  assert.equal(await output('help', 'user'), await output('user', '--help-all'));
});

for (const [command, options, commonCount] of [
  ['server', serverOptions, 20],
  ['cluster create', storedOptions, 20],
  ['cluster join', storedOptions, 17],
] as const) {
  test(`${command} --help shows the common flags, and --help-all every flag`, async () => {
    const short = await output(...command.split(' '), '--help');
    assert.equal(short.match(/^ {2}--(?!help)/gm)?.length, commonCount);
    assert.match(short, /--help-all shows \d+ more/);
    const all = new Set((await output(...command.split(' '), '--help-all')).match(/--[a-z-]+/g));
    assert.deepEqual(
      namedOptions(options).filter(({ flag }) => !all.has(`--${flag}`)),
      [],
    );
  });
}

test('flags that --help omits are still completed and suggested', async () => {
  assert.match(await output('completion', 'bash'), /--max-open-databases/);
  assert.match((await runHere(['server', '--max-open-database'])).stderr, /Did you mean --max-open-databases/);
});

test('help texts use the standard terms', async () => {
  // This script has the description of every command and flag.
  const lines = (await output('completion', 'fish')).split('\n');
  assert.deepEqual(
    lines.filter((line) => /folder|for good|so many|\bend all\b/i.test(line)),
    [],
  );
});
