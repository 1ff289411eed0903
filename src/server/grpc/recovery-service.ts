import { DatabaseAccess, RowRecovery } from '../../node/interface.ts';
import type { RecoveryServer } from '../../proto/interface.ts';
import { type Methods, onDatabase, type RpcContext } from './rpc.ts';

/** The Recovery service: earlier states of a database, and copying their rows back. */
export function recoveryService(context: RpcContext): Methods<RecoveryServer> {
  const recovery = new RowRecovery(context.node);
  const may = onDatabase('admin');
  return {
    transactions: { may, run: (request, { signal }) => recovery.listTransactions(request, signal) },
    changes: { may, run: (request, { signal }) => recovery.listChanges(request, signal) },
    compareRows: { may, run: (request, { signal }) => recovery.compareOrRestoreRows(request, undefined, signal) },
    restoreRows: {
      may,
      audit: 'database.restore-rows',
      run(request, { identity, address: remoteAddress, port: remotePort, signal }) {
        const access = new DatabaseAccess(context.sql, request.database, identity, { remoteAddress, remotePort });
        return recovery.compareOrRestoreRows(request, () => access.begin({ deferForeignKeys: true }, signal), signal);
      },
    },
  };
}
