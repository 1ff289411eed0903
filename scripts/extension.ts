/** Compiles the optional extension of SQLite. */
import { spawnSync } from 'node:child_process';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { progressExtensionName } from '../src/sqlite/driver/progress-handler.ts';

const root = fileURLToPath(new URL('..', import.meta.url));

const sources = [
  'src/sqlite/driver/progress-handler.c',
  'src/sqlite/capture/native-encoder.c',
  'src/sqlite/files/wal-readers.c',
];

/** Returns the names of what it has written into the folder: nothing on a machine without a C compiler. */
export function buildExtension(folder: string): string[] {
  // Without a reference to a C library, the file uses that of the process, be it glibc or musl.
  const linking = process.platform === 'linux' ? ['-nostdlib'] : [];
  const headers = 'node_modules/original-better-sqlite3/deps/sqlite3';
  const files = ['-o', path.resolve(root, folder, progressExtensionName), ...sources];
  // This selects C23 with the POSIX functions. Compilers before GCC 14 know that standard only as 2x.
  const flags = ['-std=gnu2x', '-shared', '-fPIC', '-O2', ...linking, `-I${headers}`];
  const { status } = spawnSync('cc', [...flags, ...files], { cwd: root, stdio: ['ignore', 'ignore', 'inherit'] });
  if (status !== 0) {
    console.warn(
      'There is no working C compiler (cc), so this build cannot interrupt every write; see docs/large-tables.md.',
    );
    return [];
  }
  return [progressExtensionName];
}
