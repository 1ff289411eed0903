import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { resetSocket } from './faults/reset-socket.ts';

/** Another address of this machine, which servers do not listen on. */
export const relayHost = '127.0.0.2';

/** A port of `relayHost` that passes connections on to the same port of 127.0.0.1, as a network in between does. */
export class Relay implements AsyncDisposable {
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  readonly #stalled: Socket[] = [];
  /** Since the start. */
  connections = 0;
  bytes = 0;

  private constructor(port: number) {
    this.#server = createServer({ noDelay: true }, (socket) => this.#pass(socket, port));
  }

  static async open(port: number): Promise<Relay> {
    const relay = new Relay(port);
    relay.#server.listen(port, relayHost);
    await once(relay.#server, 'listening');
    return relay;
  }

  #pass(socket: Socket, port: number): void {
    const onward = connect({ host: '127.0.0.1', port, noDelay: true });
    onward.once('connect', () => {
      this.connections += 1;
    });
    for (const [from, to] of [
      [socket, onward],
      [onward, socket],
    ] as const) {
      this.#sockets.add(from);
      from.on('data', (chunk: Buffer) => {
        this.bytes += chunk.length;
      });
      from.on('error', () => {});
      from.once('close', () => {
        this.#sockets.delete(from);
        to.destroy();
      });
      from.pipe(to);
    }
  }

  /** Number of open connections. */
  get open(): number {
    return this.#sockets.size / 2;
  }

  /** Breaks all connections. New ones are possible. */
  cut(): void {
    for (const socket of [...this.#sockets, ...this.#stalled.splice(0)]) {
      resetSocket(socket);
    }
  }

  /** Passes nothing on, in both directions, and says so to nobody. */
  stall(): void {
    for (const socket of this.#sockets) {
      socket.unpipe();
      socket.pause();
      this.#stalled.push(socket);
    }
    this.#sockets.clear();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.cut();
    this.#server.close();
    await once(this.#server, 'close');
  }
}
