import { alertFields, type Runtime, Schedule, tryMeasuring } from '../../../runtime/interface.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import { shortDurationText } from '../../basics/history/short-duration-text.ts';
import type { Problem } from '../assess/node-problems.ts';

/** Milliseconds between two checks. A problem that begins and ends between them appears only in the server log. */
const pollIntervalMs = 10_000;

interface OpenProblem {
  readonly resolvedText: string;
  readonly sinceMs: number;
  readonly databases: readonly string[];
  /** Whether more than one check has found it. */
  readonly hasLasted: boolean;
}

/** Polls for the problems of a node, and records an event in its history when one begins and when it ends. Logs those that last. */
export class ProblemRecorder implements Disposable {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers' | 'logger'>;
  readonly #history: Pick<NodeHistory, 'record'>;
  readonly #findProblems: () => Iterable<Problem>;
  readonly #schedule: Schedule;
  #openProblems: ReadonlyMap<string, OpenProblem> = new Map();

  /** @param findProblems returns what is wrong now */
  constructor(
    runtime: Pick<Runtime, 'clock' | 'timers' | 'logger'>,
    history: Pick<NodeHistory, 'record'>,
    findProblems: () => Iterable<Problem>,
  ) {
    this.#runtime = runtime;
    this.#history = history;
    this.#findProblems = findProblems;
    this.#schedule = new Schedule(runtime.timers);
    this.#schedule.every(pollIntervalMs, () =>
      tryMeasuring(runtime.logger, 'the health of this node', () => this.#recordChanges()),
    );
  }

  #recordChanges(): void {
    const nowMs = this.#runtime.clock.monotonicMs();
    const problemsById = Map.groupBy(this.#findProblems(), ({ id }) => id);
    const open = new Map<string, OpenProblem>();
    for (const [id, problems] of problemsById) {
      const [{ code, text, hint, resolvedText, database }] = problems as [Problem];
      const earlier = this.#openProblems.get(id);
      const databases = problems.flatMap((problem) => problem.database ?? []);
      const reported = new Set(earlier?.databases);
      const added = databases.filter((name) => !reported.has(name));
      if (earlier === undefined || added.length > 0) {
        this.#history.record({ kind: 'problem', level: 'broken', text, detail: hint, databases: added });
      }
      if (code !== undefined && earlier?.hasLasted === false) {
        const message = database === undefined ? text : `database ${database}: ${text}`;
        this.#runtime.logger.warn({ ...alertFields, code, hint, databases: databases.length }, message);
      }
      // Keep the databases that were reported earlier: an idle one no longer shows the problem, but the closing event must name it too.
      open.set(id, {
        resolvedText,
        sinceMs: earlier?.sinceMs ?? nowMs,
        databases: [...reported, ...added],
        hasLasted: earlier !== undefined,
      });
    }
    for (const [id, { resolvedText, sinceMs, databases }] of this.#openProblems) {
      if (!open.has(id)) {
        const detail = `The problem lasted about ${shortDurationText(Math.round((nowMs - sinceMs) / pollIntervalMs) * pollIntervalMs)}.`;
        this.#history.record({
          kind: 'solved',
          level: 'fine',
          text: resolvedText,
          detail,
          databases: [...databases],
        });
      }
    }
    this.#openProblems = open;
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
