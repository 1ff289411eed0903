import { bytesText } from '../../node/interface.ts';
import type { LongTransaction } from '../../proto/interface.ts';

/** Such as "shop on one: 1200000 rows, 350 MB in 12 s" or "shop on two: 40 % applied in 3 s". */
export function longTransactionText(transaction: LongTransaction): string {
  const { database, node, durationMs } = transaction;
  return `${database} on ${node}: ${progressText(transaction)} ${Math.round(durationMs / 1_000)} s`;
}

function progressText({ isReplica, changedRows, changedBytes, appliedPercent }: LongTransaction): string {
  if (isReplica) {
    return appliedPercent > 0 ? `${appliedPercent} % applied in` : 'applying for';
  }
  return changedRows > 0 ? `${changedRows} rows, ${bytesText(changedBytes)} in` : 'writing for';
}
