/** Entry point of the thread that runs an application's nodes: network, replication, coordination. */
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import { logVerbosity, setLogVerbosity } from '@grpc/grpc-js';
import { createPostNotifier, forwardingLogger } from '../database/interface.ts';
import { asQuorateError, assertInvariant } from '../errors/interface.ts';
import { createNodeRuntime, FoldingLogger, isAlert, Schedule } from '../runtime/interface.ts';
import { FileNodes } from './files/file-nodes.ts';
import {
  type Attachment,
  aliveMessage,
  type ExitNotice,
  type FileThreadRequest,
  type HostMessage,
  type HostRequest,
  type HostStart,
} from './host-messages.ts';
import { HostedNode } from './hosted-node.ts';
import type { HostOptions } from './node-options.ts';

// A library must not write to the application's terminal: problems surface as errors or go to the logger.
setLogVerbosity(logVerbosity.NONE);

assertInvariant(parentPort !== null, 'this file runs in a worker thread');
const start = workerData as HostStart;

/** A channel to the application. */
interface Channel {
  readonly port: MessagePort;
  readonly onPost: () => void;
}

const application: Channel = { port: parentPort, onPost: () => {} };

/** The second channel, while a program blocks for an answer on it. */
let blocked: Channel | undefined;

function post({ port, onPost }: Channel, message: HostMessage | typeof aliveMessage, attachment?: Attachment): void {
  port.postMessage(message, attachment === undefined ? [] : [attachment.port]);
  onPost();
}

const forwarding = forwardingLogger((entry) => {
  // A program that blocks may end before it has read the first channel.
  post((isAlert(entry.fields) ? blocked : undefined) ?? application, { kind: 'log', entry });
});
const runtime = createNodeRuntime(new FoldingLogger(forwarding, createNodeRuntime().timers));

/** How often a program that blocks learns that its request still runs, in milliseconds. */
const aliveMs = 1_000;

/** Shows a program that blocks that this thread is alive, until the promise is settled. */
async function showingLife<T>(channel: Channel, work: Promise<T>): Promise<T> {
  using schedule = new Schedule(runtime.timers);
  schedule.every(aliveMs, () => post(channel, aliveMessage));
  blocked = channel;
  try {
    return await work;
  } finally {
    blocked = undefined;
  }
}

function answer(channel: Channel, { id, kind }: FileThreadRequest, answered: Promise<unknown>): void {
  answered.then(
    (value) =>
      post(channel, { kind: 'answer', id, answer: value }, kind === 'attach' ? (value as Attachment) : undefined),
    (error: unknown) => post(channel, { kind: 'error', id, error: asQuorateError(error).serialize() }),
  );
}

async function prepareExit(node: HostedNode, { done, ...exit }: ExitNotice): Promise<void> {
  await node.prepareExit(exit);
  await node.closeGrpc();
  Atomics.store(done, 0, 1);
  Atomics.notify(done, 0);
}

async function serveLibrary(options: HostOptions): Promise<void> {
  const node = new HostedNode(options, { runtime, onRole: (event) => post(application, { kind: 'role', event }) });
  // The process can also end while the node is starting.
  application.port.on('message', (message: HostRequest | ExitNotice) => {
    if (message.kind === 'exit') {
      void prepareExit(node, message);
    } else {
      answer(application, message, node.handle(message.kind, message.request));
    }
  });
  try {
    post(application, { kind: 'ready', ready: await node.open() });
  } catch (error) {
    post(application, { kind: 'refused', error: asQuorateError(error).serialize() });
  }
}

function serveFiles(blocking: Channel): void {
  const nodes = new FileNodes(runtime);
  application.port.on('message', (message: FileThreadRequest) => answer(application, message, nodes.handle(message)));
  blocking.port.on('message', (message: FileThreadRequest) =>
    answer(blocking, message, showingLife(blocking, nodes.handle(message))),
  );
}

if (start.blocking === undefined) {
  await serveLibrary(start.options);
} else {
  serveFiles({ port: start.blocking.port, onPost: createPostNotifier(start.blocking.signals) });
}
