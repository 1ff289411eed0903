import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { sessionIdLength } from '../../admin/interface.ts';
import type { ChangeRequest } from '../../changes/interface.ts';

const stateSchema = v.object({
  tables: v.optional(v.pipe(v.array(v.string()), v.readonly())),
  where: v.optional(v.union([v.string(), v.record(v.string(), v.string())])),
  /** Set once the consumer has asked for the existing rows. */
  keepsCopy: v.optional(v.literal(true)),
  /** Why the consumer cannot continue. */
  failure: v.optional(v.object({ code: v.string(), message: v.string(), hint: v.string(), atMs: v.number() })),
});

/** What the database knows about a named consumer besides its position. It is stored as JSON in `session`, after the id of the last stream. */
export type ConsumerState = Readonly<v.InferOutput<typeof stateSchema>>;

/** Parses the state in `session`. Returns undefined if an earlier version has stored none, or a client has changed the table. */
export function consumerStateOf(session: string): ConsumerState | undefined {
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), stateSchema), session.slice(sessionIdLength));
  return parsed.success ? parsed.output : undefined;
}

/** The tables whose existing rows a consumer may lack because it selects more than before; undefined for all. */
export function addedTables(old: ConsumerState, now: ChangeRequest): readonly string[] | undefined {
  if (now.tables === undefined) {
    return old.tables === undefined && isDeepStrictEqual(old.where, now.where) ? [] : undefined;
  }
  return now.tables.filter(
    (name) => old.tables?.includes(name) === false || conditionOf(old, name) !== conditionOf(now, name),
  );
}

function conditionOf({ where }: ChangeRequest, table: string): string | undefined {
  return typeof where === 'object' ? where[table] : where;
}
