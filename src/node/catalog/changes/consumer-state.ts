/**
 * The stored state of a named consumer of a change stream: which tables and rows it selects, and why it has failed. It lets a restarted
 * consumer that selects more get the existing rows that it lacks. `session` is a column of the table `quorate_consumers`.
 */
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { sessionIdLength } from '../../../admin/interface.ts';
import type { ChangeRequest } from '../../../changes/interface.ts';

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
export function addedTables(previous: ConsumerState, request: ChangeRequest): readonly string[] | undefined {
  if (request.tables === undefined) {
    return previous.tables === undefined && isDeepStrictEqual(previous.where, request.where) ? [] : undefined;
  }
  return request.tables.filter(
    (name) => previous.tables?.includes(name) === false || conditionOf(previous, name) !== conditionOf(request, name),
  );
}

function conditionOf({ where }: ChangeRequest, table: string): string | undefined {
  return typeof where === 'object' ? where[table] : where;
}
