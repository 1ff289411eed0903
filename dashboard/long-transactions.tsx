import type { LongTransaction } from '../src/proto/interface.ts';
import { usePolled } from './hooks.ts';
import { DatabaseName } from './parts.tsx';
import { countText, durationText, sizeText } from './texts.ts';

/** Milliseconds between two looks. */
const lookMs = 1_000;

/** How far primaries and replicas are with long transactions. */
export function LongTransactions() {
  const { answer } = usePolled('activity/progress', { everywhere: true }, lookMs);
  return (answer?.transactions ?? []).map((one) => (
    <p key={`${one.node} ${one.database}`}>
      <DatabaseName name={one.database} /> on {one.node}: {progressText(one)} {durationText(one.durationMs)}
    </p>
  ));
}

function progressText({ isReplica, changedRows, changedBytes, appliedPercent }: LongTransaction): string {
  if (isReplica) {
    return appliedPercent > 0 ? `${appliedPercent} % applied in` : 'applying for';
  }
  return changedRows > 0 ? `${countText(changedRows, 'row')}, ${sizeText(changedBytes)} in` : 'writing for';
}
