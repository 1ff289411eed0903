/** How long a replica keeps the contents in `saved` that takeovers of an application file have replaced. Other contents stay. */
import path from 'node:path';
import type { DatabaseContext } from './database-context.ts';

/** A file in a content folder that may have the only copy of some rows. It is empty, or contains `takeoverMark`. */
export const keepFileName = 'keep';

/** Marks a content that may expire. */
export const takeoverMark = 'takeover';

const dayMs = 24 * 60 * 60_000;
const retention = { maxAgeMs: 7 * dayMs, newestCount: 3 } as const;

/**
 * Of the last week, keeps the newest contents and the first of each day. So a program that replaces its file at each start neither fills
 * the disk nor displaces the state before its first start. @throws QuorateError IO_ERROR
 */
export function expireSavedContents({ runtime, directory }: Pick<DatabaseContext, 'runtime' | 'directory'>): void {
  const { files, clock } = runtime;
  const saved = path.join(directory, 'saved');
  const oldestFirst = files
    .listSync(saved)
    .map((name) => ({ folder: path.join(saved, name), savedAtMs: Number(/^content-\d+-(\d+)$/.exec(name)?.[1]) }))
    .filter(({ folder, savedAtMs }) => savedAtMs >= 0 && files.fileSizeSync(path.join(folder, keepFileName)) > 0)
    .sort((one, other) => one.savedAtMs - other.savedAtMs);
  const days = Map.groupBy(oldestFirst, ({ savedAtMs }) => Math.floor(savedAtMs / dayMs));
  const kept = new Set([...oldestFirst.slice(-retention.newestCount), ...days.values().map(([first]) => first)]);
  for (const content of oldestFirst) {
    if (!kept.has(content) || content.savedAtMs < clock.nowMs() - retention.maxAgeMs) {
      files.removeSync(content.folder);
    }
  }
}
