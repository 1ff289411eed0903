import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

const folders = new Set<string>();

function remove(folder: string): void {
  folders.delete(folder);
  rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
}

process.once('exit', () => {
  for (const folder of folders) {
    remove(folder);
  }
});

/** A temporary folder, in memory where the system has such a file system: these tests commit often, and no power fails. */
export function createMemoryFolder(): { readonly path: string } & Disposable {
  const folder = mkdtempSync(path.join(existsSync('/dev/shm') ? '/dev/shm' : os.tmpdir(), 'quorate-paths-'));
  folders.add(folder);
  return { path: folder, [Symbol.dispose]: () => remove(folder) };
}
