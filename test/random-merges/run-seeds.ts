/** Runs histories in one process, and shrinks those that fail. */
import { type History, type HistoryOptions, randomHistory, type Step } from './history.ts';
import { type Failure, runHistory } from './history-run.ts';
import { LocalCluster } from './local-cluster.ts';

export async function runLocally(history: History): Promise<Failure | undefined> {
  using cluster = new LocalCluster(history);
  return await runHistory(history, cluster);
}

/** The first of these seeds that fails. */
export async function firstFailure(
  seeds: Iterable<number>,
  options?: HistoryOptions,
): Promise<(Failure & { readonly seed: number }) | undefined> {
  for (const seed of seeds) {
    const failure = await runLocally(randomHistory(seed, options));
    if (failure !== undefined) {
      return { ...failure, seed };
    }
  }
  return undefined;
}

/** Removes steps and actions from a history for as long as it fails in the same way, and returns the failure of the shortest one. */
export async function shrink(history: History, failure: Failure): Promise<Failure> {
  let shortest = { history, failure };
  const adopt = async (candidate: History): Promise<boolean> => {
    const found = await runLocally(candidate);
    if (found?.kind === failure.kind) {
      shortest = { history: candidate, failure: found };
    }
    return shortest.history === candidate;
  };
  await adopt({ ...history, clockErrorsMs: { berlin: 0, paris: 0 } });
  for (const size of [8, 3, 1, 1]) {
    for (const part of ['steps', 'prelude'] as const) {
      for (let end = shortest.history[part].length; end > 0; end -= size) {
        const steps = shortest.history[part].filter((_, i) => i < end - size || i >= end);
        await adopt({ ...shortest.history, [part]: steps });
      }
    }
    for (const i of size === 1 ? shortest.history.steps.keys() : []) {
      for (const step of simplerSteps(shortest.history.steps[i] as Step)) {
        if (await adopt({ ...shortest.history, steps: shortest.history.steps.with(i, step) })) {
          break;
        }
      }
    }
  }
  return shortest.failure;
}

function simplerSteps(step: Step): Step[] {
  if (step.kind !== 'write') {
    return 'isSlow' in step && step.isSlow ? [{ ...step, isSlow: false }] : [];
  }
  const { actions } = step;
  const fewer = actions.length > 1 ? actions.map((_, i) => actions.toSpliced(i, 1)) : [];
  const notUndone = actions.flatMap(({ undo, ...action }, i) => (undo === undefined ? [] : [actions.with(i, action)]));
  return [...fewer, ...notUndone].map((simpler) => ({ ...step, actions: simpler }));
}
