import type { NodeSummary, NodeVitals } from '../src/proto/interface.ts';
import { askable, usePolledNodes } from './hooks.ts';

/** Milliseconds between two looks at the other nodes. */
const lookMs = 5_000;

/** Milliseconds before the end of a certificate from which on it is a problem; servers renew theirs earlier. */
const lateMs = 14 * 86_400_000;

/** Whether somebody must renew a certificate. */
export function endsSoon(expiresAtMs: number): boolean {
  return expiresAtMs - Date.now() < lateMs;
}

/** Processor, memory, disk and certificate of each node that answers, by its id. */
export function useVitals(nodes: readonly NodeSummary[]): ReadonlyMap<string, NodeVitals> {
  const others = askable(nodes).filter(({ vitals }) => vitals === undefined);
  const { answer = [] } = usePolledNodes(others, 'admin/summary', { limit: 1 }, lookMs);
  const all = [...nodes, ...answer.flatMap((one) => one.answer?.nodes ?? [])];
  return new Map(all.flatMap(({ nodeId, vitals }) => (vitals === undefined ? [] : [[nodeId, vitals] as const])));
}
