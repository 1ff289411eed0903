/**
 * Runs a long job in a child process and streams its results back. The parent calls `runInWorkProcess`, and the entry file of the child
 * calls `serveWork`.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { asQuorateError, QuorateError, type SerializedError } from '../../../errors/interface.ts';
import { environmentWithTemporaryFolder } from '../../../sqlite/interface.ts';

/** A message from the child process. After each result, the child waits for a message from its parent, which provides backpressure. */
type WorkReply = { readonly result: unknown } | { readonly error: SerializedError } | { readonly done: true };

/**
 * Runs work in a process of its own, which takes no memory from the node and can be killed at any time. Yields its results one by one.
 * @param entry file that calls `serveWork`
 * @throws QuorateError CANCELLED, UNAVAILABLE, and the errors of the work
 */
export async function* runInWorkProcess<Result>(
  entry: URL,
  request: unknown,
  signal: AbortSignal,
): AsyncGenerator<Result, void, undefined> {
  const cancelled = new QuorateError('CANCELLED', 'the work was cancelled');
  if (signal.aborted) {
    throw cancelled;
  }
  const child = fork(fileURLToPath(entry), {
    serialization: 'advanced',
    env: environmentWithTemporaryFolder(),
    execArgv: ['--disable-warning=ExperimentalWarning'],
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  });
  let reply = Promise.withResolvers<WorkReply>();
  const exited = Promise.withResolvers<void>();
  const fail = (error: QuorateError) => {
    reply.promise.catch(() => {});
    reply.reject(error);
  };
  const end = (reason: string) => {
    fail(new QuorateError('UNAVAILABLE', `the process of this work has ended: ${reason}`));
    exited.resolve();
  };
  child.on('message', (message) => reply.resolve(message as WorkReply));
  child.on('exit', (code, killedBy) => end(killedBy ?? `exit code ${code}`));
  // If the start has failed, there is no process.
  child.on('error', ({ message }) => (child.pid === undefined ? end(message) : child.kill('SIGKILL')));
  const cancel = () => fail(cancelled);
  signal.addEventListener('abort', cancel, { once: true });
  try {
    for (let message = request; ; message = 'next') {
      // Ignore a failed send: it means that the process has ended, which the handlers above report.
      child.send(message as object, () => {});
      const answer = await reply.promise;
      if ('error' in answer) {
        throw QuorateError.deserialize(answer.error);
      }
      if ('done' in answer) {
        return;
      }
      reply = Promise.withResolvers();
      yield answer.result as Result;
    }
  } finally {
    signal.removeEventListener('abort', cancel);
    child.kill('SIGKILL');
    await exited.promise;
  }
}

/** Makes this process do the work that `runInWorkProcess` asks for. */
export function serveWork<Request>(work: (request: Request) => AsyncIterable<unknown> | Iterable<unknown>): void {
  // Ctrl-C reaches all processes of a terminal, but the node decides when this one ends.
  process.on('SIGINT', () => {});
  process.on('SIGTERM', () => {});
  // The node was killed. `process.exit` would wait for threads that run a long statement.
  process.once('disconnect', () => process.kill(process.pid, 'SIGKILL'));
  const reply = (message: WorkReply) => process.send?.(message);
  const run = async (request: Request) => {
    for await (const result of work(request)) {
      const next = once(process, 'message');
      reply({ result });
      await next;
    }
  };
  process.once('message', (request) => {
    run(request as Request).then(
      () => reply({ done: true }),
      (error: unknown) => reply({ error: asQuorateError(error).serialize() }),
    );
  });
}
