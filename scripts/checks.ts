/** Runs checks other than the tests, by name: `node scripts/checks.ts [--fix] NAME…`. Without a name, runs all of them. */
import { spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('..', import.meta.url));

interface Check {
  /** Commands, run in order until one fails. The first word is a script in this repository or a program of a package. */
  readonly commands: readonly (readonly string[])[];
  /** Command for `--fix`, which repairs the files. */
  readonly fix?: readonly string[];
  /** A folder to remove first. */
  readonly clean?: string;
}

/** In the order in which they run. */
const checks: Readonly<Record<string, Check>> = {
  lint: { commands: [['biome', 'lint', '--error-on-warnings']] },
  format: {
    commands: [['biome', 'check', '--linter-enabled=false']],
    fix: ['biome', 'check', '--linter-enabled=false', '--write'],
  },
  typecheck: {
    commands: [
      ['tsc', '-p', '.'],
      ['tsc', '-p', 'dashboard'],
    ],
  },
  layers: { commands: [['scripts/check-layers.ts']] },
  docs: { commands: [['scripts/docs.ts', '--check']] },
  proto: { commands: [['scripts/generate-proto.mjs', '--check']] },
  build: {
    commands: [['tsc', '-p', 'tsconfig.build.json'], ['scripts/public-types.ts'], ['scripts/bundle.ts']],
    clean: 'dist',
  },
};

function runCommand(command: readonly string[]): boolean {
  const [program = '', ...rest] = command;
  const isScript = program.includes('/');
  const file = isScript ? process.execPath : path.join(root, 'node_modules', '.bin', program);
  const argumentList = isScript ? ['--conditions=quorate-source', program, ...rest] : rest;
  return spawnSync(file, argumentList, { cwd: root, stdio: 'inherit' }).status === 0;
}

/** Runs a check, or its fix. @returns whether it passed */
function runCheck(name: string, fix = false): boolean {
  const check = checks[name];
  if (check === undefined) {
    throw new Error(`Unknown check: ${name}. Use one of: ${Object.keys(checks).join(', ')}.`);
  }
  if (check.clean !== undefined) {
    rmSync(path.join(root, check.clean), { recursive: true, force: true });
  }
  return fix && check.fix !== undefined ? runCommand(check.fix) : check.commands.every(runCommand);
}

/** Runs every check, also after one has failed. Ends with `N passed, N failed`. @returns the names of those that failed */
function runAllChecks(): string[] {
  const names = Object.keys(checks);
  const failed = names.filter((name) => {
    const startMs = performance.now();
    const hasPassed = runCheck(name);
    const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
    console.log(`${hasPassed ? 'ok' : 'failed'}: ${name} (${seconds} s)`);
    return !hasPassed;
  });
  console.log(`${names.length - failed.length} passed, ${failed.length} failed`);
  return failed;
}

runCommand(['scripts/run.mjs', 'install']);
const fix = process.argv.includes('--fix');
const names = process.argv.slice(2).filter((argument) => argument !== '--fix');
const failed = names.length === 0 ? runAllChecks() : names.filter((name) => !runCheck(name, fix));
process.exitCode = failed.length === 0 ? 0 : 1;
