/**
 * The request for a handover between nodes that cannot reach each other. Many platforms stop the old instance only when the new one is
 * healthy, so the node that has started later asks for the lease in the coordinator (`successor.ts`). That order keeps two running nodes
 * from taking turns.
 *
 * A request ends no lease. All older nodes give up their own, and stay out of elections for as long as the epoch of their successor
 * lasts (`predecessor.ts`). So a node of an earlier version just continues, and the former primary takes over again if its successor dies.
 */
import * as v from 'valibot';
import type { CoordinatorEntry } from '../../../cluster/interface.ts';
import type { BucketContext } from './bucket-context.ts';

const key = 'handover';

const instanceSchema = v.object({ nodeId: v.string(), name: v.string() });

const requestSchema = v.object({
  successor: instanceSchema,
  lease: v.object({ leaseMs: v.number(), epoch: v.number() }),
  /** The members that had started before the successor. */
  replaced: v.array(instanceSchema),
  /** Whether one of them has then ended with an error, so that its platform may start it again. */
  hasReplacedFailed: v.boolean(),
  /** Number of requests in a row that came from an instance which the request before had replaced. */
  returns: v.number(),
  /** When the request was made, or a further return was refused, in milliseconds since 1970. */
  atMs: v.number(),
});

export type HandoverRequest = v.InferOutput<typeof requestSchema>;

/** The last request with its revision, which is 0 if there is none. */
export interface StoredRequest {
  readonly request: HandoverRequest | undefined;
  readonly revision: number;
}

/** Follows the last request in the coordinator, and replaces it. */
export class HandoverRequestStore implements Disposable {
  readonly #context: BucketContext;
  #mirror: Disposable | undefined;
  #stored: StoredRequest = { request: undefined, revision: 0 };

  constructor(context: BucketContext) {
    this.#context = context;
  }

  start(onChanged: () => void): void {
    this.#mirror = this.#context.coordinator.mirror(key, {
      wantsKey: (name) => name === key,
      update: ({ entries: [entry] }) => {
        this.#stored = { request: entry && requestOf(entry), revision: entry?.changedRevision ?? 0 };
        onChanged();
      },
    });
  }

  get stored(): StoredRequest {
    return this.#stored;
  }

  /** The last request, while the epoch of its successor lasts. */
  get live(): HandoverRequest | undefined {
    const { request } = this.#stored;
    const { monitor } = this.#context.coordination;
    return request && monitor.epochStatus(request.successor.nodeId, request.lease) === 'held' ? request : undefined;
  }

  /**
   * Returns false if the request has changed since it was `observed`.
   * @param request undefined deletes it
   * @throws QuorateError COORDINATOR_UNAVAILABLE
   */
  async replace(observed: StoredRequest, request: HandoverRequest | undefined): Promise<boolean> {
    const change = { key, value: request && JSON.stringify(request) };
    return (await this.#context.coordinator.commit([{ key, changedRevision: observed.revision }], [change])).done;
  }

  [Symbol.dispose](): void {
    this.#mirror?.[Symbol.dispose]();
  }
}

/** A request that this version cannot read stays unanswered. */
function requestOf({ value }: CoordinatorEntry): HandoverRequest | undefined {
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), requestSchema), value);
  return parsed.success ? parsed.output : undefined;
}
