/**
 * Writes the program and the library as few files, since a process or a thread that loads hundreds takes several times as long to
 * start: `node scripts/bundle.ts [FOLDER]`, by default `dist`. Packages that they depend on stay outside.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { decode, encode } from '@jridgewell/sourcemap-codec';
import { type BuildOptions, build, type Plugin } from 'esbuild';
import { commitOf } from './commit.ts';
import { buildDashboard } from './dashboard.ts';
import { buildExtension } from './extension.ts';

const root = fileURLToPath(new URL('..', import.meta.url));

/**
 * What others import or start, by the name of its file. Threads and processes find theirs with `siblingModule`. The entries of a group
 * share files with common code. Writers and readers share none with others: a thread that loads one file starts in half the time.
 */
const entryGroups: readonly Readonly<Record<string, string>>[] = [
  {
    main: 'cli/main',
    'host-thread': 'embedded/host-thread',
    'compare-rows-main': 'node/requests/restore/compare-rows-main',
    'past-work-main': 'node/catalog/past-states/past-work-main',
    'test-restore-main': 'node/catalog/backup/test-restore-main',
    'companion-main': 'cluster/companion/companion-main',
    'snapshot-thread': 'replication/snapshot-thread',
  },
  {
    embedded: 'embedded/interface',
    client: 'client/interface',
    'better-sqlite3': 'embedded/better-sqlite3/entry',
    libsql: 'api/libsql-client',
    register: 'embedded/better-sqlite3/register',
    sqlite: 'embedded/node-sqlite/entry',
  },
  // Each thread of a program with this hook loads it.
  { 'sqlite-register': 'embedded/node-sqlite/register' },
  // The writer of a replica loads the feed into its own thread.
  {
    'data-thread': 'database/writer/data-thread',
    'writer-host': 'database/writer/writer-host',
    'session-feed': 'replication/session-feed',
  },
  { 'reader-main': 'database/readers/reader-main' },
  { 'reader-watchdog': 'database/readers/reader-watchdog' },
  // These start rarely, and need much the same code for schemas and records.
  {
    'maintenance-thread': 'database/maintenance-thread',
    'background-thread': 'database/background-thread',
    'change-thread': 'changes/change-thread',
  },
  { 'resolver-thread': 'database/merge/resolver-thread' },
  { 'planner-thread': 'node/topology/placement/planner/planner-thread' },
];

/** The command line, and what programs import. */
const importable = new Set([
  'main',
  'embedded',
  'client',
  'better-sqlite3',
  'libsql',
  'register',
  'sqlite',
  'sqlite-register',
]);

/**
 * Reads only those properties of built-in modules that are used. An `import` reads all, and some load much: with `node:http`, it
 * loads a WebSocket client, which takes 60 ms. The public client keeps its imports, because tracing replaces `http.request`.
 */
const builtInModules: Plugin = {
  name: 'built-in modules',
  setup({ onResolve, onLoad }) {
    const publicClient = path.join(root, 'src', 'client', path.sep);
    onResolve({ filter: /^node:/ }, ({ path: name, kind, importer }) =>
      kind === 'import-statement' && !importer.startsWith(publicClient)
        ? { path: name, namespace: 'built-in', sideEffects: false }
        : undefined,
    );
    onLoad({ filter: /.*/, namespace: 'built-in' }, ({ path: name }) => {
      const names = Object.keys(process.getBuiltinModule(name) ?? {});
      const exported = names.map(
        (key, i) => `const v${i} = /* @__PURE__ */ read('${key}'); export { v${i} as ${key} };`,
      );
      // `quorate/sqlite/register` replaces this module, and keeps the original function under this symbol.
      const original = name === 'node:sqlite' ? `process[Symbol.for('quorate.getBuiltinModule')]?.('${name}') ?? ` : '';
      const lines = [
        `const all = ${original}process.getBuiltinModule('${name}');`,
        'const read = (key) => all[key];',
        ...exported,
      ];
      return { contents: [...lines, 'export default all;'].join('\n') };
    });
  },
};

/** A map of one character for each generated file: errors hardly ever come from there, and the package would be larger. */
const emptyMap = '{"version":3,"sources":["generated.ts"],"names":[],"mappings":"AAAA"}';

/** Lets the bundler leave out the services that a thread does not call, with all their messages. */
function withPureClients(text: string): string {
  return text.replaceAll('= makeGenericClientConstructor(', '= /* @__PURE__ */ makeGenericClientConstructor(');
}

const generatedCode: Plugin = {
  name: 'generated code',
  setup({ onLoad }) {
    onLoad({ filter: /[\\/]proto[\\/]generated[\\/].*\.ts$/ }, ({ path: file }) => ({
      contents: `${withPureClients(readFileSync(file, 'utf8'))}\n//# sourceMappingURL=data:application/json,${encodeURIComponent(emptyMap)}`,
      loader: 'ts',
    }));
  },
};

/** Less text starts faster and takes less room. Names stay, and lines are short enough for errors. */
const shorter: BuildOptions = { minifyWhitespace: true, minifySyntax: true, lineLimit: 160 };

/** Packages that Quorate depends on are installed beside it. Its source maps give files and lines, not the text: that would double it. */
const forPackage: BuildOptions = { ...shorter, packages: 'external', sourcemap: 'linked', sourcesContent: false };

/**
 * Hashing the password of the administrator is a fifth of the start of a server. Each hash stores its cost, so other builds accept these
 * hashes. The tests of `src/node/clients/auth`, of the package and of upgrades use the real cost.
 */
const cheapPasswordHashes: Plugin = {
  name: 'cheap password hashes',
  setup({ onLoad }) {
    onLoad({ filter: /[\\/]auth[\\/]passwords\.ts$/ }, ({ path: file }) => {
      const text = readFileSync(file, 'utf8');
      const contents = text.replace(/^const newHashCost = \{.*\}/m, 'const newHashCost = { log2N: 10, r: 8, p: 1 }');
      return contents === text
        ? { errors: [{ text: 'the cost of hashes was not found' }] }
        : { contents, loader: 'ts' };
    });
  },
};

/** Starts faster than the package, because it contains its packages and hashes passwords at a low cost. */
export const forTests: BuildOptions = {
  ...shorter,
  packages: 'bundle',
  // A bundled package in CommonJS has no named exports when it is imported on demand.
  external: ['@aws-sdk/client-s3', '@smithy/core'],
  plugins: [cheapPasswordHashes],
  // Bundled packages in CommonJS call `require`, which ES modules lack.
  banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
};

/** Returns the names of what it has written into the folder. */
export async function bundle(folder: string, target: BuildOptions = forPackage): Promise<string[]> {
  const buildCommit = JSON.stringify(commitOf(root) ?? null);
  const builds = entryGroups.map((entries) =>
    build({
      absWorkingDir: root,
      entryPoints: Object.fromEntries(Object.entries(entries).map(([name, source]) => [name, `src/${source}.ts`])),
      outdir: folder,
      bundle: true,
      splitting: true,
      format: 'esm',
      platform: 'node',
      target: 'node24',
      // Otherwise an older Node could not even read the check of its version.
      supported: { using: !('embedded' in entries) },
      define: { buildCommit },
      logLevel: 'warning',
      metafile: true,
      ...target,
      plugins: [builtInModules, generatedCode, ...(target.plugins ?? [])],
    }),
  );
  const [results] = await Promise.all([
    Promise.all([...builds, buildVersionCheck(folder)]),
    buildDashboard(path.join(folder, 'dashboard')),
  ]);
  for (const name of libraries) {
    completeLibrary(path.join(folder, `${name}.js`));
  }
  const built = results.flatMap(({ metafile }) => Object.keys(metafile?.outputs ?? {}));
  const names = built.map((file) => path.basename(file));
  for (const name of target === forPackage ? names.filter((each) => each.endsWith('.js.map')) : []) {
    keepOnlyLines(path.join(folder, name));
  }
  return [...names, 'dashboard', ...buildExtension(folder)];
}

/** Leaves one position for each line of the source in a source map. Those of all tokens would be a quarter of the package. */
function keepOnlyLines(file: string): void {
  const map = JSON.parse(readFileSync(file, 'utf8')) as { mappings: string };
  const lines = decode(map.mappings).map((segments) =>
    segments
      .filter(([, source, line], i) => source !== segments[i - 1]?.[1] || line !== segments[i - 1]?.[2])
      .map(([column, source = 0, line = 0]): [number, number, number, number] => [column, source, line, 0]),
  );
  writeFileSync(file, JSON.stringify({ ...map, names: [], mappings: encode(lines) }));
}

/** What programs import that starts threads and processes. */
const libraries = ['embedded', 'better-sqlite3', 'sqlite'];

const versionCheck = `import { isSuitable, neededNode } from './bin/pinned-node.mjs';
  if (!isSuitable(process.version)) {
    throw new Error('this is Node ' + process.version + ', but Quorate needs ' + neededNode + '. Install it from https://nodejs.org');
  }`;

/** An older Node fails at features that it lacks, in messages that say nothing about versions. */
function buildVersionCheck(folder: string) {
  return build({
    absWorkingDir: root,
    stdin: { contents: versionCheck, resolveDir: root },
    outfile: path.join(folder, 'needed-node.js'),
    bundle: true,
    format: 'esm',
    platform: 'node',
    metafile: true,
  });
}

/**
 * Makes the version check run before everything else. And names the files with which threads and processes start, so that tools which copy
 * what an application imports, such as those of Next.js, copy these, too.
 */
function completeLibrary(file: string): void {
  const started = entryGroups.flatMap((entries) => Object.keys(entries)).filter((name) => !importable.has(name));
  const imports = started.map((name) => `import('./${name}.js')`);
  // On the first line, because the source map counts lines.
  const text = `import './needed-node.js'; ${readFileSync(file, 'utf8')}`;
  writeFileSync(file, `${text}\n// Never called.\nvoid (() => [${imports.join(', ')}]);\n`);
}

if (import.meta.main) {
  await bundle(process.argv[2] ?? 'dist');
}
