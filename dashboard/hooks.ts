import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import type { AdminMethod, AnswerOf, ExactRequest } from '../src/admin/interface.ts';
import type { DatabaseSummary, NodeSummary, SummaryResponse } from '../src/proto/interface.ts';
import { call, type ServerError } from './server.ts';
import { byName } from './texts.ts';

/** The part of the address after `#`, which says what is shown: `#/data/shop`. */
export function useRoute(): readonly string[] {
  const read = () => location.hash.replace(/^#\/?/, '').split('/').map(decodeURIComponent);
  const [route, setRoute] = useState(read);
  useEffect(() => {
    const follow = () => setRoute(read());
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  return route;
}

export function routeTo(...parts: readonly string[]): string {
  return `#/${parts.map(encodeURIComponent).join('/')}`;
}

export interface Polled<Answer> {
  /** The last answer; undefined before the first. */
  readonly answer: Answer | undefined;
  /** Why there is no newer one. */
  readonly error: ServerError | undefined;
  /** Time of the last answer. */
  readonly atMs: number;
  /** Asks again now. */
  readonly refresh: () => void;
}

/** Asks the server again and again while the page is visible, one request at a time. */
export function usePolled<Method extends AdminMethod, Fields extends object>(
  method: Method,
  fields: ExactRequest<Method, Fields>,
  intervalMs: number,
): Polled<AnswerOf<Method>> {
  return usePolling((signal) => call<Method, Fields>(method, fields, { signal }), [method, fields], intervalMs);
}

/** A node that can be asked. */
export type AskedNode = Pick<NodeSummary, 'nodeId' | 'name'>;

export interface NodeAnswer<Answer> {
  readonly node: AskedNode;
  readonly answer?: Answer;
  /** Why there is none. */
  readonly error?: ServerError;
}

/** The nodes that answer through the one that serves this page, in the order of their names. */
export function askable(nodes: readonly NodeSummary[]): readonly NodeSummary[] {
  return byName(nodes).filter(({ reachable, sharesUsers }) => reachable !== false && sharesUsers);
}

/** Asks several nodes the same. */
export function usePolledNodes<Method extends AdminMethod, Fields extends object>(
  nodes: readonly AskedNode[],
  method: Method,
  fields: ExactRequest<Method, Fields>,
  intervalMs: number,
): Polled<readonly NodeAnswer<AnswerOf<Method>>[]> {
  const asked = nodes.map(({ nodeId, name }) => ({ nodeId, name }));
  const ask = (signal: AbortSignal) =>
    Promise.all(
      asked.map(async (node): Promise<NodeAnswer<AnswerOf<Method>>> => {
        try {
          return { node, answer: await call<Method, Fields>(method, fields, { signal, node: node.nodeId }) };
        } catch (error) {
          return { node, error: error as ServerError };
        }
      }),
    );
  return usePolling(ask, [method, fields, asked], intervalMs);
}

/** Milliseconds until a question without an answer is repeated. */
const retryMs = 5_000;

/**
 * Asks once, and again when `about` changes. Queries need this: if they were repeated all the time, a database that nobody else uses would
 * never become idle.
 */
export function useAnswer<Answer>(question: () => Promise<Answer>, about: readonly unknown[]): Polled<Answer> {
  return usePolling(question, about, retryMs, () => Number.POSITIVE_INFINITY);
}

/** Some answers say when there is a newer one. */
function freshMsOf(answer: unknown): number {
  return answer instanceof Object && 'freshMs' in answer ? Number(answer.freshMs) : 0;
}

/**
 * @param about asks anew when it changes
 * @param pauseAfter milliseconds until the question is repeated after an answer; after an error, these are `intervalMs`
 */
function usePolling<Answer>(
  question: (signal: AbortSignal) => Promise<Answer>,
  about: readonly unknown[],
  intervalMs: number,
  pauseAfter = (answer: Answer) => Math.max(intervalMs, freshMsOf(answer)),
): Polled<Answer> {
  const [state, setState] = useState<Omit<Polled<Answer>, 'refresh'>>({ answer: undefined, error: undefined, atMs: 0 });
  const key = JSON.stringify(about);
  const latest = useRef(question);
  latest.current = question;
  const again = useRef(() => {});
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const ask = async () => {
      clearTimeout(timer);
      let pauseMs = intervalMs;
      try {
        const answer = await latest.current(stop.signal);
        pauseMs = pauseAfter(answer);
        if (stop.signal.aborted) {
          return;
        }
        setState({ answer, error: undefined, atMs: Date.now() });
      } catch (error) {
        if (stop.signal.aborted) {
          return;
        }
        setState((before) => ({ ...before, error: error as ServerError }));
      }
      timer = document.hidden || pauseMs === Number.POSITIVE_INFINITY ? undefined : setTimeout(ask, pauseMs);
    };
    const wake = () => void (document.hidden || ask());
    again.current = () => void ask();
    document.addEventListener('visibilitychange', wake);
    void ask();
    return () => {
      stop.abort();
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', wake);
    };
  }, [key, intervalMs]);
  return { ...state, refresh: useCallback(() => again.current(), []) };
}

/** Databases to choose from; others are reached from their own pages. */
const listed = 200;

/** The databases whose data can be read, by name. */
export function useDatabases(): readonly DatabaseSummary[] | undefined {
  const [found, setFound] = useState<readonly DatabaseSummary[]>();
  useEffect(() => {
    call('admin/summary', { sort: 'name', limit: listed }).then(
      ({ databases }) => setFound(databases.filter(({ database }) => database !== 'systemdb')),
      () => setFound([]),
    );
  }, []);
  return found;
}

/** The one that people most likely mean. */
export function largest(databases: readonly DatabaseSummary[] | undefined): DatabaseSummary | undefined {
  return databases?.toSorted((a, b) => b.sizeBytes - a.sizeBytes)[0];
}

/** Milliseconds between two looks for a database that a summary lacks. */
const missingMs = 500;

/** Undefined until the node lists the database: its summary can be older than a new database. */
export function useDatabaseSummary(database: string): DatabaseSummary | undefined {
  const find = (summary: SummaryResponse | undefined) => summary?.databases.find((one) => one.database === database);
  const { answer } = usePolling(
    (signal) => call('admin/summary', { search: database, sort: 'name', limit: 1_000 }, { signal }),
    [database],
    retryMs,
    (summary) => (find(summary) === undefined ? Math.max(missingMs, summary.freshMs) : Number.POSITIVE_INFINITY),
  );
  return find(answer);
}

/** The server refuses what the user may not do; this only decides what is offered. */
export function useSummary(database: string): Pick<DatabaseSummary, 'permission' | 'grouped'> {
  return useDatabaseSummary(database) ?? { permission: 'read', grouped: false };
}

/** Whether to offer a new database. That takes `admin` on all databases, of which `defaultdb` is always one; a long list can lack it. */
export function mayCreateDatabases({ sysadmin, databases, found }: SummaryResponse): boolean {
  const seesAll = found > databases.length || databases.some(({ database }) => database === 'defaultdb');
  return sysadmin || (seesAll && databases.every(({ permission }) => permission === 'admin'));
}
