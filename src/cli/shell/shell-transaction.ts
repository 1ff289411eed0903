import { type NodeClient, RemoteTransaction } from '../../grpc-client/interface.ts';
import { SessionTransaction } from '../../sql-script/interface.ts';
import type { ConnectionSettings, Statement, StatementResult } from '../../sqlite/interface.ts';
import { BulkLoad } from './bulk-load.ts';

export interface ShellBeginOptions {
  readonly settings: ConnectionSettings;
  /** Whether to acquire the writer only at the first write. */
  readonly deferred: boolean;
  /** Whether the statements come from a file or pipe, which may be a dump; see `BulkLoad`. */
  readonly loads: boolean;
  /** Ends the wait for the write lock. */
  readonly signal?: AbortSignal;
}

/** The transaction of a shell, over gRPC. */
export class ShellTransaction extends SessionTransaction<Statement, StatementResult> {
  /** @throws QuorateError INVALID_ARGUMENT inside a transaction; READ_ONLY_REPLICA, PERMISSION_DENIED … */
  async begin(client: NodeClient, database: string, options: ShellBeginOptions): Promise<void> {
    const { settings, deferred, loads, signal } = options;
    const begin = { ...settings.pragmas, deferred, signal };
    await this.open(() =>
      loads ? BulkLoad.begin(client, database, begin) : RemoteTransaction.begin({ client }, database, begin),
    );
  }
}
