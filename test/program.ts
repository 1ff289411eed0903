import { fileURLToPath, pathToFileURL } from 'node:url';

/** The published program, if `npm test` has built it. */
const built = process.env['QUORATE_BUILT_PROGRAM'];

/** What runs as `quorate`: the program as it is published, or else the sources. */
export const program = built ?? fileURLToPath(new URL('../bin/quorate', import.meta.url));

/** For the Node that runs it: with a large young generation from the start, collecting garbage takes less processor time. */
export const nodeFlags: readonly string[] = ['--min-semi-space-size=16'];

/** The library of the same program, to be imported: its threads start several times as fast as those of the sources. */
export const library = built === undefined ? 'quorate' : new URL('../dist/embedded.js', pathToFileURL(built)).href;

/** The same for `quorate/client`. */
export const publicClient =
  built === undefined ? 'quorate/client' : new URL('../dist/client.js', pathToFileURL(built)).href;

/** The same for `quorate/better-sqlite3`. */
export const adapter =
  built === undefined ? 'quorate/better-sqlite3' : new URL('../dist/better-sqlite3.js', pathToFileURL(built)).href;

/** The same for `quorate/sqlite`. */
export const nodeSqlite =
  built === undefined ? 'quorate/sqlite' : new URL('../dist/sqlite.js', pathToFileURL(built)).href;
