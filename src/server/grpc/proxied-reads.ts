/** Answers the reads that another node of the cluster passes on because it has no copy of the database. None of them can write. */
import { QuorateError } from '../../errors/interface.ts';
import { fromWireStatement, toWireResult } from '../../grpc-client/interface.ts';
import { DatabaseAccess, type ReadConsistency } from '../../node/interface.ts';
import type { ExecuteRequest, ExecuteResponse, ProxiedRead } from '../../proto/interface.ts';
import type { RpcContext } from './rpc.ts';

/** @throws QuorateError PERMISSION_DENIED unless a node asks, which has already applied its limits on requests */
export function proxiedAccess(
  { sql }: RpcContext,
  database: string,
  { identity, client }: Pick<DatabaseAccess, 'identity' | 'client'>,
  { maxResultBytes }: ProxiedRead,
): DatabaseAccess {
  if (!identity.isNode) {
    throw new QuorateError('PERMISSION_DENIED', 'only a node of the cluster can pass a read on', {
      hint: 'Send the request without the fields "read" and "snapshot".',
    });
  }
  return new DatabaseAccess({ ...sql, maxResultBytes }, database, identity, client);
}

/** @throws QuorateError READ_ONLY_QUERY if a statement writes; UNAVAILABLE if this node has no current copy; errors of a read */
export async function answerProxiedRead(
  access: DatabaseAccess,
  request: ExecuteRequest,
  signal: AbortSignal,
): Promise<ExecuteResponse> {
  const { read = {}, waitForTxId, waitForTerm = 0n } = request;
  const statements = request.statements.map(fromWireStatement);
  const timeoutMs = request.timeoutMs || undefined;
  await access.waitForPosition({ txId: Number(waitForTxId), term: Number(waitForTerm) }, signal, timeoutMs);
  if (read.describe || statements.length === 0) {
    const descriptions = await Promise.all(statements.map(({ sql }) => access.describe(sql)));
    const results = descriptions.map((one) => toWireResult({ ...one, rows: [], changes: 0, lastInsertRowid: 0n }));
    return { results, txId: 0n, term: 0n, acks: 0 };
  }
  const options = { signal, timeoutMs, consistency: consistencyOf(read), bigint: request.integersAsReals !== true };
  const { results, position } = await access.read(statements, options);
  return { results: results.map(toWireResult), txId: BigInt(position.txId), term: BigInt(position.term), acks: 0 };
}

/** An unknown level gets the strongest one. */
function consistencyOf({ level, maxLagMs, maxLagTransactions }: ProxiedRead): ReadConsistency | undefined {
  if (level === undefined) {
    return undefined;
  }
  return level === 'bounded' ? { level, maxLagMs, maxLagTransactions } : { level: 'linearizable' };
}
