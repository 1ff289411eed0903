/** Where a restored database comes from. Its backup stores this, so that a later restore can tell which of several backups is current. */
import path from 'node:path';
import * as v from 'valibot';
import { OptionalFile } from '../runtime/interface.ts';
import type { DatabaseContext } from './database-context.ts';

/** Maximum length of `Origin.supersedes`. Older ancestors are named by the newer ones. */
const maxSuperseded = 100;

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

/** Validates an `Origin`. Ids are in hexadecimal. */
export const originSchema = v.object({
  /** The backup from which the database was restored. */
  databaseId: v.string(),
  /** The databases of the same name whose place it takes, the nearest first, and where each ended at that time. */
  supersedes: v.array(v.object({ databaseId: v.string(), term: count, txId: count })),
});

export type Origin = v.InferOutput<typeof originSchema>;

/** `restoredId` is the id of the restored database, because other content can replace it. */
const fileSchema = v.object({ restoredId: v.string(), origin: originSchema });

type Location = Pick<DatabaseContext, 'runtime' | 'directory'>;

function originFile({ runtime, directory }: Location): OptionalFile<v.InferOutput<typeof fileSchema>> {
  const parse = (value: unknown) => v.parse(fileSchema, value);
  return new OptionalFile({ runtime, path: path.join(directory, 'origin.json'), subject: 'the origin', parse });
}

/** Undefined unless this node has restored the database with that id. */
export function readOrigin(location: Location, databaseId: Uint8Array | undefined): Origin | undefined {
  const stored = originFile(location).read();
  return stored?.restoredId === Buffer.from(databaseId ?? []).toString('hex') ? stored.origin : undefined;
}

/** Stores the origin of a database that is being restored. */
export function writeOrigin(location: Location, databaseId: Uint8Array, origin: Origin): void {
  originFile(location).write({ restoredId: Buffer.from(databaseId).toString('hex'), origin: limited(origin) });
}

/** Call this when the content of a restored database replaces that of another, which it then supersedes, too. */
export function moveOrigin(from: Location, to: Location, replaced: Origin['supersedes']): void {
  const stored = originFile(from).read();
  if (stored !== undefined) {
    const supersedes = [...replaced, ...stored.origin.supersedes];
    originFile(to).write({ ...stored, origin: limited({ ...stored.origin, supersedes }) });
  }
}

function limited(origin: Origin): Origin {
  return { ...origin, supersedes: origin.supersedes.slice(0, maxSuperseded) };
}
