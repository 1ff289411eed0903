/** The layers of src/, lowest first. A file may import from its own folder and from lines above its own. */
export const layers: readonly (readonly string[])[] = [
  ['errors', 'proto'],
  ['runtime', 'position', 'formats'],
  ['api', 'admin', 'sql-text'],
  ['config', 'sql-script'],
  ['migrations'],
  ['log', 'sqlite', 'tls', 'tracing', 'client'],
  ['database'],
  ['replication', 'backup', 'changes'],
  ['cluster'],
  ['grpc-client'],
  ['node'],
  ['embedded', 'server'],
  ['cli'],
];

/** The directories of large layers, lowest first. A file may import from its own directory and from those before it. */
export const sublayers: Readonly<Record<string, readonly string[]>> = {
  node: [
    'basics/tasks',
    'basics/settings',
    'basics/data-directory',
    'basics/history',
    'basics/group-config',
    'clients/connections',
    'clients/auth',
    'clients/activity',
    'catalog/upstream',
    'catalog/backup',
    'catalog/idle',
    'catalog/logs',
    'catalog/services',
    'catalog/multi-primary',
    'catalog/publications',
    'catalog/databases',
    'catalog/past-states',
    'catalog/backup-checks',
    'catalog/changes',
    'topology/peers',
    'topology/membership',
    'topology/placement',
    'topology/following',
    'topology/groups',
    'topology/routing',
    'status',
    'startup/modes',
    'startup/managed',
    'startup/bucket',
    'startup/lifecycle',
    'requests/administration',
    'requests/restore',
    'requests/access',
  ],
  sqlite: [
    'driver',
    'encoding',
    'tables',
    'vectors',
    'files',
    'sql',
    'operations',
    'schema',
    'statements',
    'capture',
    'apply',
    'publications',
    'merge',
    'connections',
    'snapshots',
    'import',
    'changes',
    'recovery',
  ],
};

/** Allowed imports within a line, as `from>to`. An embedded node uses the server because it can also serve clients. */
export const allowedNeighbours: ReadonlySet<string> = new Set(['embedded>server']);

/** The only file of a layer that other layers may import. */
export const doorFile = 'interface.ts';

/** The layers that use nothing of Node.js. Only these may run in browsers, as part of the dashboard. */
export const browserLayers: readonly string[] = ['errors', 'formats', 'admin', 'sql-text', 'sql-script'];

/** The layers of which code for browsers may import types only. Generated messages need `Buffer` and gRPC when they run. */
export const browserTypeLayers: readonly string[] = ['proto'];

/** Modules that only some folders may import, and what to do elsewhere. */
export const guardedModules: readonly GuardedModule[] = [
  {
    module: 'node:sqlite',
    allowed: ['src/sqlite/', 'src/embedded/node-sqlite/'],
    remedy: 'use the interface of src/sqlite',
  },
  {
    module: 'node:worker_threads',
    // Simulations replace the network, so they never run the thread that receives a snapshot.
    allowed: [
      'src/changes/',
      'src/database/',
      'src/embedded/',
      'src/node/',
      'src/replication/snapshot-thread.ts',
      'src/replication/threaded-snapshot.ts',
    ],
    remedy: 'threads belong to database, changes, embedded and node',
  },
  {
    module: 'node:child_process',
    allowed: ['src/cluster/managed-etcd/', 'src/cluster/companion/', 'src/database/', 'src/node/', 'src/cli/'],
    remedy: 'processes belong to database, node, cli, the companion and the managed etcd',
  },
  {
    module: '@opentelemetry/api',
    allowed: ['src/tracing/'],
    remedy: 'use the interface of src/tracing, which loads it only if tracing is on',
  },
];

export interface GuardedModule {
  readonly module: string;
  /** Prefixes of paths. */
  readonly allowed: readonly string[];
  readonly remedy: string;
}

/** Members of globals that Biome cannot ban individually. Only allowed in src/runtime, the command line and the demo. */
export const guardedMembers = /\b(Math\.random|process\.hrtime|process\.nextTick)\b/;
export const guardedMembersAllowed: readonly string[] = ['src/runtime/', 'src/cli/'];

/** Maximum length of a source file; STYLE.md says how long files should be. Does not apply to tests and generated code. */
export const maxFileLines = 1000;
