// Runs the command line on a suitable Node: in this process, or in a child process with another Node.
import { isUtf8 } from 'node:buffer';
import { spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import * as nodeModule from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { isatty } from 'node:tty';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { lifelineVariable } from './lifeline.mjs';
import { findPinnedNode, isSuitable, neededNode } from './pinned-node.mjs';

const usageExitCode = 2;
/** Milliseconds for what is left when the command has ended. */
const lingerMs = 500;

const program = fileURLToPath(new URL('./quorate', import.meta.url));
const root = path.dirname(path.dirname(program));

/** Called by bin/quorate, in both processes. */
export async function launch() {
  if (hasAlteredArgument()) {
    process.stderr.write('error: an argument is not valid UTF-8 (INVALID_ARGUMENT)\n');
    process.stderr.write('hint: Use a UTF-8 terminal, or convert the value with: iconv -f LATIN1 -t UTF-8\n');
    process.exitCode = usageExitCode;
    return;
  }
  concealSecrets();
  if (!isSuitable(process.version)) {
    relaunch();
    return;
  }
  silenceSqliteWarning();
  cacheCompiledCode();
  const { main } = await import(pathToFileURL(commandLineFile()).href);
  process.exitCode = await main(process.argv.slice(2));
  // gRPC does not end its attempts to connect, and one to a machine that is gone keeps a process alive for minutes.
  // Output that nobody has read yet is waited for.
  setTimeout(() => process.stdout.write('', () => process.exit()), lingerMs).unref();
}

/** Whether Node has replaced invalid UTF-8 in an argument. Only detected where /proc shows the original. */
function hasAlteredArgument() {
  const original = '/proc/self/cmdline';
  return (
    process.argv.some((argument) => argument.includes('\ufffd')) &&
    existsSync(original) &&
    !isUtf8(readFileSync(original))
  );
}

/** Flags with secret values. The path of a webhook and the command of a hook often have a key. `--x-file` does not match. */
const secretFlag = /^--([a-z-]*(password|token|secret|webhook)|on-role-change)(=|$)/;

/** A URL with credentials, whichever flag it belongs to. */
const secretUrl = /:\/\/\S*@/;

/** Hides secrets from `ps` by changing the process title, where the system supports that. */
function concealSecrets() {
  const [command = '', ...rest] = process.argv.slice(2);
  if ([command, ...rest].some((argument) => secretFlag.test(argument) || secretUrl.test(argument))) {
    process.title = command.startsWith('-') ? 'quorate' : `quorate ${command}`;
  }
}

/** A clone runs its sources. An installed package only has the build. */
function commandLineFile() {
  const source = path.join(root, 'src', 'cli', 'main.ts');
  return existsSync(source) ? source : path.join(root, 'dist', 'main.js');
}

/**
 * Caches compiled code beside the dependencies, for this process and those that it starts. In a clone, this also saves stripping the
 * types in each process: 40 MB of memory and two thirds of the startup time.
 */
function cacheCompiledCode() {
  if (process.env.NODE_COMPILE_CACHE === undefined && process.env.NODE_DISABLE_COMPILE_CACHE === undefined) {
    const parent = path.dirname(root);
    const modules = path.basename(parent) === 'node_modules' ? parent : path.join(root, 'node_modules');
    const directory = path.join(modules, '.cache', 'quorate');
    // If the folder is not writable, Node runs without a cache.
    nodeModule.enableCompileCache(directory);
    process.env.NODE_COMPILE_CACHE = directory;
  }
}

function relaunch() {
  const node = findPinnedNode(root);
  if (node === undefined) {
    process.stderr.write(
      `quorate: this is Node ${process.version}, but Quorate needs ${neededNode}.\n` +
        'Install a newer Node from https://nodejs.org, or add one to your project: npm install --save-dev node@26\n' +
        '(in a clone of Quorate: npm install)\n',
    );
    process.exitCode = usageExitCode;
    return;
  }
  superviseChild(
    spawn(node, [program, ...process.argv.slice(2)], {
      stdio: ['inherit', 'inherit', 'inherit', 'pipe'],
      env: { ...process.env, [lifelineVariable]: '3' },
    }),
  );
}

function superviseChild(child) {
  // A terminal sends Ctrl-C to both processes. If it were forwarded as well, the child would see two.
  const onTerminal = [0, 1, 2].some((descriptor) => isatty(descriptor));
  for (const signal of ['SIGTERM', 'SIGHUP', 'SIGINT']) {
    process.on(signal, () => {
      if (signal !== 'SIGINT' || !onTerminal) {
        child.kill(signal);
      }
    });
  }
  child.on('error', (error) => {
    process.stderr.write(`quorate: cannot start ${child.spawnfile}: ${error.message}\n`);
    process.exitCode = usageExitCode;
  });
  child.on('exit', (code, signal) => {
    process.exit(code ?? 128 + os.constants.signals[signal]);
  });
}

/** Some versions of Node warn that node:sqlite is experimental. Other warnings are still shown. */
function silenceSqliteWarning() {
  const emitWarning = process.emitWarning;
  process.emitWarning = (warning, ...rest) => {
    if (!String(warning?.message ?? warning).startsWith('SQLite is an experimental feature')) {
      emitWarning.call(process, warning, ...rest);
    }
  };
}
