/** `npm start`: a three-node demo cluster with live orders. */
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { Command, CommanderError } from 'commander';
import { useProgram } from '../scripts/program.ts';
import { addFlags, type OptionValues, parseOptions, readFlags } from '../src/config/interface.ts';
import { asQuorateError, exitCodeOf, QuorateError } from '../src/errors/interface.ts';
import { createNodeRuntime, type Runtime } from '../src/runtime/interface.ts';
import { Demo } from './demo.ts';
import { demoOptions } from './demo-options.ts';
import { GrowDemo } from './grow-demo.ts';
import { LiveDisplay } from './live-display.ts';
import { MultiDemo } from './multi-demo.ts';

type Values = OptionValues<typeof demoOptions>;

function parse(argv: readonly string[], runtime: Runtime): Values {
  const command = addFlags(new Command('npm start --'), demoOptions, { showEnv: false })
    .description('Start a three-node demo cluster on this machine, with live orders.')
    .allowExcessArguments(false)
    .exitOverride();
  command.parse(argv, { from: 'user' });
  const { values } = parseOptions(demoOptions, {
    flags: readFlags(command, demoOptions),
    files: runtime.files,
  });
  if (values.import !== undefined && !runtime.files.existsSync(path.resolve(values.import))) {
    throw new QuorateError('INVALID_ARGUMENT', `--import: file not found: ${values.import}`, {
      hint: 'Use the path of an SQLite file.',
    });
  }
  return values;
}

/** Aborts at the first signal. The second one ends the process immediately. */
function stopOnSignal(): AbortSignal {
  const abort = new AbortController();
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(name, () => {
      if (abort.signal.aborted) {
        process.exit(128 + os.constants.signals[name]);
      }
      abort.abort();
    });
  }
  return abort.signal;
}

/** The commands that the demo prints run the sources with `bin/quorate`, and such a server takes its dashboard from `dist`. */
function shareDashboard(builtProgram: string): void {
  const target = fileURLToPath(new URL('../dist/dashboard', import.meta.url));
  cpSync(path.resolve(builtProgram, '../../dist/dashboard'), target, { recursive: true });
}

async function run(values: Values, runtime: Runtime): Promise<void> {
  const temporary = values.dir === undefined ? mkdtempSync(path.join(os.tmpdir(), 'quorate-demo-')) : undefined;
  const removeTemporary = () => {
    if (temporary !== undefined) {
      rmSync(temporary, { recursive: true, force: true });
    }
  };
  process.on('exit', removeTemporary);
  using display = new LiveDisplay(process.stdout);
  const { port, httpPort, ordersPerSecond } = values;
  const directory = temporary ?? path.resolve(values.dir ?? '');
  const importFile = values.import === undefined ? undefined : path.resolve(values.import);
  const options = { directory, port, httpPort, runtime, display };
  const Topic = values.multi ? MultiDemo : values.grow && GrowDemo;
  await using demo = Topic ? new Topic(options) : new Demo({ ...options, importFile, ordersPerSecond });
  shareDashboard(await useProgram());
  await demo.run(stopOnSignal());
}

async function main(): Promise<number> {
  const runtime = createNodeRuntime();
  try {
    await run(parse(process.argv.slice(2), runtime), runtime);
    return 0;
  } catch (thrown) {
    if (thrown instanceof CommanderError) {
      // Commander has already printed the help or the error.
      return thrown.exitCode === 0 ? 0 : exitCodeOf('INVALID_ARGUMENT');
    }
    const error = asQuorateError(thrown);
    process.stderr.write(`${error.message}\n${error.hint === undefined ? '' : `${error.hint}\n`}`);
    return exitCodeOf(error.code);
  }
}

process.exitCode = await main();
