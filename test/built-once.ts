/** What several test files need and takes long to make, such as the package or a released version. */
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

/** How long a process waits while another one builds, in milliseconds. */
const buildTimeoutMs = 5 * 60_000;

let sharedFolder = process.env['QUORATE_TEST_BUILDS'];

/** A folder that is removed when this process ends. */
export function createBuildsFolder(): string {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-builds-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/**
 * Returns the folder with this name, which all test files of a run share and none may change. The first one that asks fills it with
 * `build`, and the others wait for that.
 */
export function builtOnce(name: string, build: (folder: string) => void): string {
  sharedFolder ??= createBuildsFolder();
  const folder = path.join(sharedFolder, name);
  const done = `${folder}.done`;
  for (const end = Date.now() + buildTimeoutMs; !existsSync(done);) {
    if (claim(folder)) {
      fill(folder, build);
      writeFileSync(done, '');
    } else if (Date.now() > end) {
      throw new Error(`another test has not built ${name} within ${buildTimeoutMs} ms`);
    } else {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
    }
  }
  return folder;
}

/** Only one process can create a folder. */
function claim(folder: string): boolean {
  try {
    mkdirSync(folder);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') {
      return false;
    }
    throw error;
  }
}

/** After a failure, the next test builds for itself, and so reports the cause instead of a time-out. */
function fill(folder: string, build: (folder: string) => void): void {
  try {
    build(folder);
  } catch (error) {
    rmSync(folder, { recursive: true, force: true });
    throw error;
  }
}
