import path from 'node:path';
import { percentile } from '../measuring/median.ts';
import type { Outcome } from '../measuring/open-loop.ts';
import { formatNumber } from '../measuring/rounds.ts';
import type { Soak } from './context.ts';
import { measureResources } from './resources.ts';
import { runningNodes } from './setup.ts';
import { growingResources, type Resources } from './verdicts.ts';
import { requestKinds } from './workload.ts';

interface NodeSample extends Resources {
  readonly name: string;
  readonly processId: number;
}

/** The requests that have ended since the previous sample, and the nodes that run. */
interface Sample {
  readonly seconds: number;
  readonly requests: number;
  readonly failed: number;
  readonly latencies: readonly { readonly kind: string; readonly p50Ms: number; readonly p99Ms: number }[];
  readonly nodes: readonly NodeSample[];
}

const maxPrintedErrors = 5;

function latenciesOf(outcomes: readonly Outcome[]): Sample['latencies'] {
  return requestKinds.flatMap((kind, turn) => {
    const times = outcomes
      .filter(({ index }) => index % requestKinds.length === turn)
      .map(({ dueMs, endMs }) => endMs - dueMs);
    return times.length === 0 ? [] : [{ kind, p50Ms: percentile(times, 0.5), p99Ms: percentile(times, 0.99) }];
  });
}

function describeNode({
  name,
  memoryMb,
  threads,
  openFiles,
  databaseMb,
  logMb,
  walMb,
  otherDiskMb,
}: NodeSample): string {
  const disk = `${formatNumber(databaseMb)} MB of databases, ${formatNumber(logMb)} of logs, ${formatNumber(walMb)} of WALs, ${formatNumber(otherDiskMb)} other`;
  return `${name}: ${formatNumber(memoryMb)} MB of memory, ${threads} threads, ${openFiles} open files; ${disk}`;
}

/** Prints and keeps the periodic reports. */
export class Monitor {
  readonly samples: Sample[] = [];
  readonly #soak: Soak;

  constructor(soak: Soak) {
    this.#soak = soak;
  }

  async sample(seconds: number, outcomes: readonly Outcome[]): Promise<void> {
    const nodes = await this.#measureNodes();
    const errors = outcomes.flatMap(({ error }) => error ?? []);
    const latencies = latenciesOf(outcomes);
    this.samples.push({ seconds, requests: outcomes.length, failed: errors.length, latencies, nodes });
    const times = latencies.map(({ kind, p50Ms, p99Ms }) => `${kind} ${formatNumber(p50Ms)}/${formatNumber(p99Ms)}`);
    const commonErrors = [...Map.groupBy(errors, (error) => error).values()].sort((a, b) => b.length - a.length);
    const lines = [
      `${Math.round(seconds)} s: ${outcomes.length} requests, ${errors.length} failed; p50/p99 in ms: ${times.join(', ') || 'none'}`,
      ...nodes.map(describeNode),
      ...commonErrors.slice(0, maxPrintedErrors).map((same) => `${same.length} × ${same[0]}`),
    ];
    this.#soak.print(lines.join('\n  '));
  }

  #measureNodes(): Promise<NodeSample[]> {
    const { setup, workload, directory } = this.#soak;
    const names = new Set([...workload.acknowledged.keys()].flatMap((name) => [name, setup.storedName(name)]));
    return Promise.all(
      runningNodes(setup).map(async ({ name, processId }) => ({
        name,
        processId,
        ...(await measureResources(processId, path.join(directory, name), names)),
      })),
    );
  }

  /** Judges the processes that have run throughout the second half. */
  growthProblems(): string[] {
    const secondHalf = this.samples.slice(this.samples.length >> 1);
    const byProcess = Map.groupBy(
      secondHalf.flatMap(({ nodes }) => nodes),
      ({ processId }) => processId,
    );
    const survivors = [...byProcess.values()].filter(({ length }) => length === secondHalf.length);
    if (survivors.length === 0) {
      return ['no node has run throughout the second half, so growth cannot be judged'];
    }
    return survivors.flatMap((samples) => growingResources(samples[0]?.name ?? '', samples));
  }
}
