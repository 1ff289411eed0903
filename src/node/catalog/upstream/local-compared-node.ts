import type { Database, SnapshotCall, SnapshotCalls, Verifications } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ComparedNode, PrepareOptions } from '../../../grpc-client/interface.ts';
import type { ReplicatorStatus } from '../../../replication/interface.ts';
import type { UpstreamClients } from './upstream-clients.ts';

/** What a comparison needs from a database of this node. */
export interface ComparedDatabase {
  readonly name: string;
  readonly databaseId: Uint8Array | undefined;
  readonly replicatorStatus: ReplicatorStatus | undefined;
  /** Those of the open database, or of the file of an idle one; undefined in any other state. Using them does not count as a use. */
  readonly verifications: Verifications | undefined;
  wake(): Promise<Database>;
  /** Refreshes a replica with a schedule. */
  refresh(): Promise<void>;
}

/** A local database as one side of a comparison. */
export class LocalComparedNode implements ComparedNode {
  readonly #database: ComparedDatabase;
  readonly #upstreams: UpstreamClients;
  readonly #routinePurpose: 'own-routine' | 'other-routine';

  /** @param routinePurpose whose turn of routine work a scrub is */
  constructor(database: ComparedDatabase, upstreams: UpstreamClients, routinePurpose: 'own-routine' | 'other-routine') {
    this.#database = database;
    this.#upstreams = upstreams;
    this.#routinePurpose = routinePurpose;
  }

  async prepare(marker: string, { acceptsStopped = false, routine }: PrepareOptions = {}): Promise<Uint8Array> {
    if (routine?.staysClosed !== true) {
      await this.#database.wake();
    }
    const { databaseId, name, replicatorStatus } = this.#database;
    if (databaseId === undefined) {
      throw new QuorateError('UNAVAILABLE', `replica ${name} has not connected to its upstream yet`);
    }
    const { state, reason, lastError } = replicatorStatus ?? { state: 'streaming', reason: '' };
    if (!acceptsStopped && (state === 'diverged' || state === 'refused')) {
      throw new QuorateError(
        state === 'diverged' ? 'DIVERGED' : 'UNAVAILABLE',
        `replica ${name} is ${state}: ${reason}`,
        {
          hint: `It cannot reach the transaction of the other node. ${lastError?.hint ?? 'See its status.'}`,
        },
      );
    }
    // Refresh a scheduled replica now, so that the next refresh, which receives the marker, is short and does not replace the file.
    await this.#refreshScheduled();
    await this.#verifications.prepare(marker, routine === undefined ? 'awaited' : this.#routinePurpose);
    return databaseId;
  }

  get #verifications(): Verifications {
    const { name, verifications } = this.#database;
    if (verifications === undefined) {
      throw new QuorateError('UNAVAILABLE', `database ${name} is being opened or closed`, {
        hint: 'Retry in a moment.',
      });
    }
    return verifications;
  }

  async #refreshScheduled(): Promise<void> {
    if (this.#database.replicatorStatus?.refresh !== undefined) {
      await this.#database.refresh();
    }
  }

  /** A replica forwards the request towards the primary. */
  async writeMarker(marker: string): Promise<number> {
    const database = await this.#database.wake();
    if (database.settings.role === 'primary') {
      return await database.verifications.writeMarker(marker);
    }
    return await this.#upstreams.use(database, (client, name) =>
      client.verification.database(name).writeMarker(marker),
    );
  }

  async pin(marker: string): Promise<number> {
    return await this.#verifications.pin(marker);
  }

  async ask<K extends SnapshotCall>(
    marker: string,
    call: K,
    request: SnapshotCalls[K]['request'],
  ): Promise<SnapshotCalls[K]['answer']> {
    if (call === 'overview') {
      await this.#refreshScheduled();
    }
    return await this.#verifications.querySnapshot(marker, call, request);
  }

  async end(marker: string): Promise<void> {
    await this.#database.verifications?.end(marker);
  }
}
