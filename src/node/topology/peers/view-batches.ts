/**
 * Batches the requests for another node's views of its groups. A view is that node's role and log position in one group, and the primary
 * that it knows.
 */
import type { NodeContact } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { MemberView } from '../../../proto/interface.ts';

/** Maximum number of databases in one call of `Membership.Views`. */
export const maxViewsPerCall = 1_000;

interface Batch {
  readonly databases: string[];
  readonly views: Promise<MemberView[]>;
}

/** Coalesces concurrent requests for a node's view of a group into one call, because a status asks about all open databases at once. */
export class ViewBatches {
  readonly #send: (node: NodeContact, databases: string[]) => Promise<MemberView[]>;
  /** The batches that are not sent yet, by node and address. */
  readonly #unsentBatches = new Map<string, Batch>();

  constructor(send: (node: NodeContact, databases: string[]) => Promise<MemberView[]>) {
    this.#send = send;
  }

  /** @throws QuorateError NOT_IN_GROUP; errors of the call */
  async view(node: NodeContact, database: string): Promise<MemberView> {
    const { databases, views } = this.#batchFor(node);
    const index = databases.push(database) - 1;
    const view = (await views)[index];
    if (view?.nodeId !== node.nodeId) {
      throw new QuorateError('NOT_IN_GROUP', `node ${node.nodeId} is not in a group for database ${database}`);
    }
    return view;
  }

  #batchFor(node: NodeContact): Batch {
    const key = `${node.nodeId} ${node.host} ${node.port}`;
    const openBatch = this.#unsentBatches.get(key);
    if (openBatch !== undefined && openBatch.databases.length < maxViewsPerCall) {
      return openBatch;
    }
    const databases: string[] = [];
    const send = () => {
      this.#unsentBatches.delete(key);
      return this.#send(node, databases);
    };
    const batch = { databases, views: Promise.resolve().then(send) };
    this.#unsentBatches.set(key, batch);
    return batch;
  }
}
