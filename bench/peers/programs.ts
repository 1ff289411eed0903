import { accessSync, constants } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';

/** Where a program is: on the search path, where `go install` puts it, or where .ci/install does; undefined when it is nowhere. */
export function findProgram(name: string): string | undefined {
  const installed = ['go/bin', '.cache/quorate/bin'].map((folder) => path.join(os.homedir(), folder));
  const folders = [...(process.env['PATH'] ?? '').split(path.delimiter), ...installed];
  return folders.map((folder) => path.join(folder, name)).find(isExecutable);
}

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}
