/** The ways by which a statement can reach a database. */
import type { Connection, Outcome, Side, Step } from './program.ts';

/** `quorate`, with the node in this process or another one, as a primary, a replica that forwards, or a member of a group. */
export const libraryPaths = [
  'library',
  'library-second-process',
  'library-replica',
  'library-member',
  'library-member-second-process',
] as const;

/** `quorate/sqlite`. It shares the engine of `quorate/better-sqlite3`, so both count as adapters. */
export const nodeSqlitePaths = ['node-sqlite', 'node-sqlite-replica'] as const;

/** An adapter with a writer in another process or on another node. */
export const remoteAdapterPaths = ['adapter-second-process', 'adapter-replica', 'node-sqlite-replica'] as const;

export const adapterFilePaths = ['adapter', 'node-sqlite', ...remoteAdapterPaths] as const;

export const adapterPaths = [...adapterFilePaths, 'adapter-memory'] as const;

export const hranaPaths = ['hrana-http', 'hrana-ws'] as const;

/** Those with the interface `QuorateDatabase`. */
export const apiPaths = [...libraryPaths, 'client'] as const;

export const allPaths = [...adapterPaths, ...apiPaths, ...hranaPaths] as const;

export type PathName = (typeof allPaths)[number];

export function isAmong(path: PathName, paths: readonly PathName[]): boolean {
  return paths.includes(path);
}

/** What the interface of a path tells about a step. */
export function reportedFields(path: PathName, step: Step): readonly (keyof Outcome)[] {
  const ofResult = ['rows', 'changes', 'lastInsertRowid'] as const;
  if (isAmong(path, adapterPaths)) {
    return ['code', 'message', ...ofResult, 'columns', 'origins', 'inTransaction'];
  }
  const isHrana = isAmong(path, hranaPaths);
  const ofStatement = isHrana ? ([...ofResult, 'columns'] as const) : ofResult;
  return ['code', 'message', ...('sql' in step ? ofStatement : []), ...(isHrana ? (['inTransaction'] as const) : [])];
}

/** How long a connection with a short time limit waits for a lock, in milliseconds. */
export const shortTimeoutMs = 30;

/** Whether a connection has a short time limit for locks. Servers have one for all their clients. */
export function isImpatient(path: PathName, side: Side): boolean {
  return isAmong(path, adapterPaths) ? side === 1 : !isAmong(path, libraryPaths);
}

/** A database that is reached by one path. Programs use it one after the other. */
export interface Site {
  readonly path: PathName;
  connect(side: Side): Connection | Promise<Connection>;
  /** Removes what a program has created. */
  clear(): Promise<void>;
  /** Makes one of two nodes the primary, unless it is. Only in a group. */
  switchOver?(to: 0 | 1): Promise<void>;
}
