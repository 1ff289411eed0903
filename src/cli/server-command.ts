import { once } from 'node:events';
import path from 'node:path';
import process from 'node:process';
import type { Command } from 'commander';
import { type Level, pino } from 'pino';
import {
  type OptionValues,
  type ParsedOptions,
  parseOptions,
  refuseDatabaseVariables,
  serverOptions,
} from '../config/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { version } from '../node/interface.ts';
import { createNodeRuntime, FoldingLogger, type Logger, type Runtime } from '../runtime/interface.ts';
import { Server, type ServerOptions, serverOptionsOf } from '../server/interface.ts';
import { tracing } from '../tracing/interface.ts';
import { outputOptions } from './client-options.ts';
import { type CommandContext, describe } from './command-context.ts';
import { stopSignal } from './terminal/stop-signal.ts';

const options = { ...serverOptions, ...outputOptions } as const;

type Values = OptionValues<typeof options>;

export function addServerCommand(program: Command, context: CommandContext): void {
  const command = program.command('server').description('Run a Quorate server until SIGTERM or Ctrl-C.');
  describe(command, options, [
    'server --dir ./data',
    'server --dir ./data --admin-password-file ./password.txt --port 3322 --http-port 3380',
    'server --dir ./replica --port 3323 --http-port 3381 --replication-enabled --replication-primary-host 127.0.0.1 --replication-primary-username admin --replication-primary-password-file ./password.txt',
  ]).action(() => {
    const parsed = context.parseQuietly(command, options);
    refuseIneffectiveAcks(parsed);
    return runServer(context, parsed);
  });
}

/** Only a bucket has a server-wide level. Ignoring `--acks` elsewhere would suggest a durability that writes do not have. */
function refuseIneffectiveAcks({ values, report }: ParsedOptions<typeof options>): void {
  if (values.coordinator !== 'bucket' && report.some(({ source }) => source === '--acks')) {
    throw new QuorateError('INVALID_ARGUMENT', '--acks on a server requires --coordinator bucket', {
      hint: 'Set the level per database: quorate group update NAME --acks LEVEL, or without a group: quorate database update NAME --acks LEVEL',
    });
  }
}

/** Runs the server of a folder with a config file, as `quorate server --dir` does. @param onReady see `runServer` */
export async function runFolder(
  context: CommandContext,
  directory: string,
  json: boolean,
  onReady?: (server: Server) => Promise<void>,
): Promise<void> {
  await runServer(context, parsedFolder(context, directory, json), onReady);
}

/** Options of the server of a folder with a config file. */
export function folderOptions(context: CommandContext, directory: string): ServerOptions {
  return serverOptionsOf(parsedFolder(context, directory, false));
}

function parsedFolder({ env, runtime }: CommandContext, directory: string, json: boolean) {
  const flags = new Map<string, unknown>([
    ['dir', directory],
    ['json', json],
  ]);
  return parseOptions(options, { flags, env, files: runtime.files });
}

/** Runs a server until the process is told to stop. @param onReady called when clients can use it */
async function runServer(
  context: CommandContext,
  parsed: ParsedOptions<typeof options>,
  onReady?: (server: Server) => Promise<void>,
): Promise<void> {
  refuseDatabaseVariables({ env: context.env, files: context.runtime.files });
  const { json, logLevel } = parsed.values;
  const logger = createServerLogger(logLevel, json);
  using folding = new FoldingLogger(logger, context.runtime.timers);
  const runtime = createNodeRuntime(logLevel === 'debug' ? logger : folding);
  using _warnings = logProcessWarnings(runtime.logger);
  for (const warning of parsed.warnings) {
    runtime.logger.warn({}, warning);
  }
  let server: Server | undefined;
  using stop = stopSignal(() => reloadCertificate(server));
  server = await started(serverOptionsOf(parsed), runtime, stop.signal);
  if (server === undefined) {
    return;
  }
  try {
    if (server.node.groups !== undefined) {
      // The clients of another node can arrive at any moment, and would all wait for the start of a process.
      server.node.readers.keepOneReady();
    }
    announce(context, server, parsed.values);
    await onReady?.(server);
    if (!stop.signal.aborted) {
      await once(stop.signal, 'abort');
    }
  } finally {
    await server[Symbol.asyncDispose]();
  }
  killIfHung(server, runtime);
}

/** Handles SIGHUP. Returns false if there is no certificate to reload. */
function reloadCertificate(server: Server | undefined): boolean {
  const certificate = server?.node.certificate;
  certificate?.reload();
  return certificate !== undefined;
}

/** Threads that hang in SQLite or a disk operation keep a process from exiting, so only SIGKILL ends it. */
function killIfHung({ hungWriters }: Server, { logger }: Runtime): void {
  if (hungWriters.length > 0) {
    logger.error({ databases: hungWriters }, 'writers are still stalled: killing this process');
    process.kill(process.pid, 'SIGKILL');
  }
}

/** Starts the server; undefined if it was stopped before it was ready. */
async function started(
  serverOptions: ServerOptions,
  runtime: Runtime,
  signal: AbortSignal,
): Promise<Server | undefined> {
  try {
    return await Server.start(serverOptions, runtime, signal);
  } catch (error) {
    if (signal.aborted && asQuorateError(error).code === 'CANCELLED') {
      return undefined;
    }
    throw error;
  }
}

/** Prints a line when the server is ready. A generated password goes to a file, and to a terminal, but to no output that may be a log. */
function announce(context: CommandContext, server: Server, values: Values): void {
  const { grpcAddress: grpc, httpAddress: http, node } = server;
  const directory = path.resolve(values.dir);
  const { generatedPassword } = node;
  const adminPasswordFile = generatedPassword && path.join(directory, 'initial-admin-password');
  if (adminPasswordFile) {
    context.runtime.files.writeFileAtomicSync(adminPasswordFile, Buffer.from(`${generatedPassword}\n`), 0o600);
  }
  const event = { event: 'ready', version, ...node.identity, grpc, http, directory, adminPasswordFile };
  context.print(values.json, event, () => {
    const shown = context.streams.terminal === undefined ? '' : `: ${generatedPassword}`;
    const password = adminPasswordFile ? `The password of the user admin is in ${adminPasswordFile}${shown}\n` : '';
    return `${password}quorate ${version} is ready: gRPC ${grpc.host}:${grpc.port}, HTTP ${node.certificate === undefined ? 'http' : 'https'}://${http.host}:${http.port}, data in ${directory}\n`;
  });
}

const levelNames = new Map([
  [20, 'debug'],
  [30, 'info '],
  [40, 'WARN '],
  [50, 'ERROR'],
]);

/** Formats a log line as text: time, level, message and fields. */
function readable(line: string): string {
  const { level, time, msg, ...fields } = JSON.parse(line) as { level: number; time: number; msg: string };
  const details = Object.entries(fields).map(
    ([name, value]) => `${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
  );
  return `${new Date(time).toISOString()} ${levelNames.get(level) ?? level} ${[msg, ...details].join('  ')}\n`;
}

/** Logs to standard error, as JSON or text. */
export function createServerLogger(level: string, json: boolean): Logger {
  const write = (line: string) => process.stderr.write(json ? line : readable(line));
  // Adds the trace of the current request.
  const mixin = () => tracing()?.logFields() ?? {};
  return pino({ level: level as Level, base: null, mixin }, { write });
}

/** Writes Node's own warnings to the log instead of standard error, until it is disposed. */
export function logProcessWarnings(logger: Logger): Disposable {
  const printers = process.listeners('warning');
  const log = ({ name, message }: Error) => logger.warn({ warning: name }, message);
  process.removeAllListeners('warning');
  process.on('warning', log);
  return {
    [Symbol.dispose]: () => {
      process.off('warning', log);
      for (const printer of printers) {
        process.on('warning', printer);
      }
    },
  };
}
