/** Lets the server's own handlers of streams serve the simulated network. */
import { EventEmitter } from 'node:events';
import { Metadata, type ServiceError } from '@grpc/grpc-js';
import type { ExportSnapshotResponse, ReplicationServer } from '../../../src/proto/interface.ts';
import { errorFromUpstream } from '../../../src/replication/grpc-connection.ts';
import type { ChannelListener, MessageChannel } from '../../../src/replication/interface.ts';
import type { SnapshotSender } from '../simulated-copy.ts';

interface CallEnds<Out> {
  readonly address: string;
  /** @param onSent called when the receiver takes more */
  readonly write: (message: Out, onSent: () => void) => boolean;
  readonly end: MessageChannel<Out>['end'];
}

/** A call as gRPC gives it to a handler. */
class ServedCall<Out> extends EventEmitter {
  readonly metadata = new Metadata();
  readonly write: CallEnds<Out>['write'];
  readonly #ends: CallEnds<Out>;

  constructor(ends: CallEnds<Out>) {
    super();
    this.#ends = ends;
    this.write = ends.write;
    this.on('error', (status: ServiceError) => ends.end(errorFromUpstream(status)));
  }

  getPeer(): string {
    return this.#ends.address;
  }

  end(): void {
    this.#ends.end();
    queueMicrotask(() => this.emit('close'));
  }

  /** Handlers keep the messages that arrive while they have paused. */
  pause(): void {}

  resume(): void {}
}

/** Passes a stream in both directions to a handler. */
export function serveStream<In, Out>(
  handler: (call: never) => void,
  peer: MessageChannel<Out>,
  address: string,
): ChannelListener<In> {
  const call = new ServedCall<Out>({
    address,
    write: (message) => peer.send(message),
    end: (error) => peer.end(error),
  });
  handler(call as never);
  return {
    onMessage: (message) => void call.emit('data', message),
    onDrain: () => void call.emit('drain'),
    onEnd: () => void call.emit('end'),
  };
}

/** Lets a handler send a snapshot. */
export function serveSnapshot(
  handler: ReplicationServer['exportSnapshot'],
  ...[request, send, signal]: Parameters<SnapshotSender>
): Promise<void> {
  return new Promise((resolve, reject) => {
    const call = new ServedCall<ExportSnapshotResponse>({
      address: request.replicaId,
      write({ message }, onSent) {
        void (message && send(message).then(onSent));
        return true;
      },
      end: (error) => (error === undefined ? resolve() : reject(error)),
    });
    signal.addEventListener('abort', () => call.emit('cancelled'));
    handler(Object.assign(call, { request }) as never);
  });
}
