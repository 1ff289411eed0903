/** `npm run bench -- NAME`: answers one question about speed. bench/README.md tells how to read the answers. */
import { chmodSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';
import { useProgram } from '../scripts/program.ts';
import { type Benchmark, runAndReport } from './measuring/benchmark.ts';
import { Report } from './measuring/report.ts';

const benchmarks: Readonly<Record<string, () => Promise<{ readonly benchmark: Benchmark }>>> = {
  apps: () => import('./apps.ts'),
  write: () => import('./write.ts'),
  quorum: () => import('./quorum.ts'),
  apply: () => import('./apply.ts'),
  lag: () => import('./lag.ts'),
  read: () => import('./read.ts'),
  snapshot: () => import('./snapshot.ts'),
  verify: () => import('./verify.ts'),
  memory: () => import('./memory.ts'),
  hrana: () => import('./hrana.ts'),
  failover: () => import('./failover.ts'),
  backup: () => import('./backup.ts'),
  multi: () => import('./multi.ts'),
  changes: () => import('./changes.ts'),
  tenants: () => import('./tenants.ts'),
  cluster: () => import('./cluster.ts'),
  placement: () => import('./placement.ts'),
  migrate: () => import('./migrate.ts'),
  bucket: () => import('./bucket.ts'),
  large: () => import('./large.ts'),
  sync: () => import('./sync.ts'),
  vectors: () => import('./vectors.ts'),
  pds: () => import('./pds.ts'),
  soak: () => import('./soak.ts'),
};

const usage = `Usage: npm run bench -- NAME [--rounds N] [--seconds N] [--megabytes N] [--databases N] [--keys ORDER] …
NAME is one of: ${Object.keys(benchmarks).join(', ')}
  --rounds N   how often each contestant runs, or the phase recovery of \`cluster\`
  --seconds N  how long it runs each time
  --megabytes N of the databases of snapshot, verify, memory and backup (default: 1000), and of large (2000)
  --databases N of \`apps\` (default: 100), \`tenants\` (10000), \`cluster\` and \`migrate\` (5000), \`bucket\` (1000), \`soak\` (300) and \`placement\` (60)
  --open N     databases that \`cluster\` keeps open (default: a tenth)
  --phases A,B of \`cluster\`: create (always runs), rest, writes, overload, failover-all, failover-requested, recovery;
               steps of \`large\`; workloads of \`apps\`; setups of \`soak\`: cluster, bucket
  --fsync-ms N, --network-ms N  latency that \`apps\` adds to each fsync, and to each round trip of a client
  --keep DIR   use this new folder for the data and logs, and keep it
  --profile    with --keep: the nodes of \`apps\`, \`cluster\` and \`placement\` write CPU profiles to DIR/profiles
  --keys ORDER of the index that \`write\` fills: sequential (default) or random
`;

function positiveNumber(text: string | undefined, otherwise: number): number {
  const value = text === undefined ? otherwise : Number(text);
  if (!(value > 0)) {
    throw new Error(`${text} is not a number above 0`);
  }
  return value;
}

function optionalNumber(text: string | undefined): number | undefined {
  return text === undefined ? undefined : positiveNumber(text, 0);
}

/** A folder for everything that is measured; gone when this process ends, however it ends. */
function makeDirectory(): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-'));
  // PostgreSQL refuses to run as root and has to reach its own folder in here.
  chmodSync(directory, 0o755);
  process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 20, retryDelay: 100 }));
  return directory;
}

/** @throws Error if it exists */
function makeKeptDirectory(name: string): string {
  const directory = path.resolve(name);
  mkdirSync(directory);
  return directory;
}

async function main(): Promise<void> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      rounds: { type: 'string' },
      seconds: { type: 'string' },
      megabytes: { type: 'string' },
      databases: { type: 'string' },
      open: { type: 'string' },
      phases: { type: 'string' },
      keep: { type: 'string' },
      profile: { type: 'boolean', default: false },
      keys: { type: 'string' },
      'fsync-ms': { type: 'string' },
      'network-ms': { type: 'string' },
      help: { type: 'boolean', short: 'h' },
    },
  });
  const [name = ''] = positionals;
  const load = benchmarks[name];
  if (values.help || load === undefined || (values.profile && values.keep === undefined)) {
    console.error(usage);
    process.exitCode = values.help ? 0 : 2;
    return;
  }
  // Servers start as the published program, not from the sources.
  await useProgram();
  const { benchmark } = await load();
  const rounds = Math.ceil(positiveNumber(values.rounds, benchmark.rounds));
  const seconds = positiveNumber(values.seconds, benchmark.seconds);
  const megabytes = Math.ceil(positiveNumber(values.megabytes, benchmark.megabytes ?? 1_000));
  const databases = Math.ceil(positiveNumber(values.databases, benchmark.databases ?? 10_000));
  const open = values.open === undefined ? undefined : Math.ceil(positiveNumber(values.open, 0));
  const phases = values.phases?.split(',');
  const keys = values.keys === 'random' ? 'random' : 'sequential';
  const fsyncMs = optionalNumber(values['fsync-ms']);
  const networkMs = optionalNumber(values['network-ms']);
  const directory = values.keep === undefined ? makeDirectory() : makeKeptDirectory(values.keep);
  const report = new Report(name, directory);
  report.print(benchmark.question);
  report.detail('rounds', rounds);
  report.detail('seconds', seconds);
  report.detail('megabytes', megabytes);
  report.detail('databases', databases);
  report.detail('keys', keys);
  report.detail('addedLatencyMs', { fsyncMs, networkMs });
  const isProfiled = values.profile;
  await runAndReport(benchmark, {
    rounds,
    seconds,
    megabytes,
    databases,
    open,
    phases,
    keys,
    fsyncMs,
    networkMs,
    directory,
    isProfiled,
    report,
  });
}

for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
  process.on(signal, () => process.exit(130));
}
await main();
