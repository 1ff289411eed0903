/** Selects test files and runs them with `node --test`; CONTRIBUTING.md describes the flags. Ends with `N passed, N failed`. */
import { spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import os from 'node:os';
import { createBuildsFolder } from '../test/built-once.ts';
import { fillCompileCache, useProgram } from './program.ts';
import { findAffected, findChangedFiles } from './testing/changed.ts';
import { profileVariable } from './testing/reporter.ts';
import { findSuite, findTestFiles, root } from './testing/suites.ts';
import { readTestArguments, type TestArguments, usage } from './testing/test-arguments.ts';
import { testFileVariable, testTimeoutMs } from './testing/test-process.ts';

/**
 * A run is stopped when it has printed nothing for this long, in milliseconds. A silent test file ends itself earlier, unless it blocks
 * its event loop.
 */
const silenceLimitMs = testTimeoutMs + 60_000;

/** Fresh seeds stay below this, so that seeds derived from them fit into 32 bits. */
const seedLimit = 1_000_000_000;

const nodeFlags = [
  '--conditions=quorate-source',
  // A large young generation saves 8 % of the processor time of simulations: collecting garbage copies less.
  '--min-semi-space-size=16',
  `--import=${new URL('testing/test-process.ts', import.meta.url).href}`,
  '--test',
  // With more files than cores, servers wait for the processor and miss their deadlines.
  `--test-concurrency=${os.availableParallelism()}`,
  `--test-timeout=${testTimeoutMs}`,
  `--test-reporter=${new URL('testing/reporter.ts', import.meta.url).href}`,
];

function readArgumentsOrExit(): TestArguments {
  try {
    return readTestArguments();
  } catch (error) {
    // The message of `parseArgs` continues with advice that does not apply to npm scripts.
    const [message] = (error as Error).message.split(' To specify a positional');
    console.error(`${message}\n\n${usage}`);
    return process.exit(2);
  }
}

function selectFiles({ paths, suite, isForChanges, since }: TestArguments): string[] {
  const names = paths.length > 0 ? findTestFiles(paths) : findSuite(suite ?? (isForChanges ? 'full' : 'quick'));
  if (!isForChanges) {
    return names;
  }
  const changed = findChangedFiles(root, since);
  const affected = findAffected(root, names, changed);
  console.log(`${changed.length} changed files can affect ${affected.length} of ${names.length} test files`);
  return affected;
}

/** Gives the random tests new seeds (test/seeds.ts), unless the caller has chosen them. */
function useFreshSeeds(): void {
  process.env['QUORATE_SEED'] ||= String(randomInt(2, seedLimit));
}

/** Runs each file once, in a process of its own. Returns the exit code. */
async function runFiles(names: readonly string[], { shard, isProfiled }: TestArguments): Promise<number> {
  const shardFlags = shard === undefined ? [] : [`--test-shard=${shard.index}/${shard.total}`];
  const runner = spawn(process.execPath, [...nodeFlags, ...shardFlags, ...names], {
    cwd: root,
    stdio: ['ignore', 'pipe', 'inherit'],
    env: {
      ...process.env,
      [testFileVariable]: '1',
      [profileVariable]: isProfiled ? '1' : '',
      QUORATE_TEST_BUILDS: createBuildsFolder(),
    },
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => runner.kill());
  }
  const watchdog = setTimeout(() => {
    console.log(`✖ The last file above has reported nothing for ${silenceLimitMs / 1000} s. Stopping the run.`);
    runner.kill();
  }, silenceLimitMs);
  runner.stdout.on('data', () => watchdog.refresh()).pipe(process.stdout);
  const [code] = await once(runner, 'close');
  clearTimeout(watchdog);
  return code ?? 1;
}

const options = readArgumentsOrExit();
const names = selectFiles(options);
if (names.length >= (options.shard?.index ?? 1)) {
  if (options.suite === 'full') {
    useFreshSeeds();
  }
  if (process.env['QUORATE_SEED']) {
    console.log(`Seeds begin at QUORATE_SEED=${process.env['QUORATE_SEED']}`);
  }
  await useProgram();
  if (options.paths.length === 0) {
    await fillCompileCache();
  }
  process.exitCode = await runFiles(names, options);
} else {
  console.log(`${names.length === 0 ? 'No test file is selected' : 'This shard has none of the selected files'}.`);
  console.log('0 passed, 0 failed');
  process.exitCode = options.isForChanges || names.length > 0 ? 0 : 1;
}
