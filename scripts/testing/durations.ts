/** The recorded durations of test files, by which the runner orders them. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { root } from './selection.ts';

const file = new URL('durations.json', import.meta.url);

/** Seconds assumed for a file without a record. Tests in `src` rarely start servers. */
const defaultSeconds = { source: 2, other: 30 };

function readDurations(): Record<string, number> {
  return JSON.parse(readFileSync(file, 'utf8'));
}

/** Sorts test files so that the longest starts first, and none of them runs alone at the end. */
export function longestFirst(names: readonly string[], durations = readDurations()): string[] {
  const secondsOf = (name: string) => durations[name] ?? defaultSeconds[name.startsWith('src/') ? 'source' : 'other'];
  return names.toSorted((a, b) => secondsOf(b) - secondsOf(a) || (a < b ? -1 : 1));
}

/** Records the durations of these files, keeps those of others, and forgets files that no longer exist. */
export function recordDurations(measured: readonly { readonly name: string; readonly durationMs: number }[]): void {
  const durations = readDurations();
  for (const { name, durationMs } of measured) {
    durations[name] = Math.ceil(durationMs / 1000);
  }
  const names = Object.keys(durations).filter((name) => !name.startsWith('..') && existsSync(path.join(root, name)));
  writeFileSync(file, `${JSON.stringify(durations, names.sort(), 2)}\n`);
}
