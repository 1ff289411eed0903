// Runs the npm scripts: `node scripts/run.mjs TASK …`. Works with any Node >= 20 in a fresh clone.
import { spawn } from 'node:child_process';
import os from 'node:os';
import path from 'node:path';
import { isatty } from 'node:tty';
import { lifelineVariable } from '../bin/lifeline.mjs';
import { installPackages, root, suitableNode, ToolchainError } from './toolchain.mjs';

const nodeArguments = [
  // Makes `import 'quorate'` in the clone use the sources.
  '--conditions=quorate-source',
  // Ends the task with this process.
  `--import=${new URL('../bin/lifeline.mjs', import.meta.url).href}`,
];

/** Saves stripping the types in each process of a task. bin/launcher.mjs uses the same folder. */
const compileCache = path.join(root, 'node_modules', '.cache', 'quorate');

/** Tasks by name. One without a file only installs the packages. `packages` is a folder with more of them. */
const tasks = {
  install: {},
  start: { file: 'demo/start.ts' },
  test: { file: 'scripts/test.ts' },
  simulate: { file: 'test/simulation/main.ts' },
  'random-sql': { file: 'test/random-sessions/main.ts' },
  'random-merges': { file: 'test/random-merges/main.ts' },
  'random-operations': { file: 'test/operations/main.ts' },
  'random-paths': { file: 'test/paths/main.ts' },
  bench: { file: 'bench/main.ts' },
  check: { file: 'scripts/checks.ts' },
  lint: { file: 'scripts/checks.ts', argumentList: ['lint', 'layers'] },
  format: { file: 'scripts/checks.ts', argumentList: ['--fix', 'format'] },
  typecheck: { file: 'scripts/checks.ts', argumentList: ['typecheck'] },
  build: { file: 'scripts/checks.ts', argumentList: ['build'] },
  release: { file: 'scripts/release.ts' },
  docs: { file: 'scripts/docs.ts' },
  surface: { file: 'test/surface/record.ts' },
  proto: { file: 'scripts/generate-proto.mjs' },
  screenshots: { file: 'scripts/screenshots.ts' },
  example: { file: 'scripts/example.ts' },
  site: { file: 'site/node_modules/vitepress/bin/vitepress.js', packages: 'site' },
};

function runTask(node, { file, argumentList = [] }, extra) {
  const bin = path.join(root, 'node_modules', '.bin');
  // Makes `node` in child processes the same version.
  const searchPath = [path.dirname(node), bin, process.env.PATH].join(path.delimiter);
  const child = spawn(node, [...nodeArguments, path.join(root, file), ...argumentList, ...extra], {
    stdio: ['inherit', 'inherit', 'inherit', 'pipe'],
    env: { NODE_COMPILE_CACHE: compileCache, ...process.env, PATH: searchPath, [lifelineVariable]: '3' },
  });
  // A terminal sends Ctrl-C to both processes. If it were forwarded as well, the child would see two.
  const onTerminal = [0, 1, 2].some((descriptor) => isatty(descriptor));
  for (const signal of ['SIGTERM', 'SIGHUP', 'SIGINT']) {
    process.on(signal, () => {
      if (signal !== 'SIGINT' || !onTerminal) {
        child.kill(signal);
      }
    });
  }
  child.on('exit', (code, signal) => {
    process.exitCode = code ?? 128 + os.constants.signals[signal];
  });
}

function main([name, ...extra]) {
  const task = tasks[name];
  if (task === undefined) {
    throw new ToolchainError(`Unknown task: ${name ?? '(none)'}. Use one of: ${Object.keys(tasks).join(', ')}.`);
  }
  installPackages();
  const node = suitableNode();
  if (task.packages !== undefined) {
    installPackages(task.packages);
  }
  if (task.file !== undefined) {
    runTask(node, task, extra);
  }
}

try {
  main(process.argv.slice(2));
} catch (error) {
  if (!(error instanceof ToolchainError)) {
    throw error;
  }
  process.stderr.write(`${error.message}\n`);
  process.exitCode = 1;
}
