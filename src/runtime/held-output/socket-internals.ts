/** The parts of `net.Socket` that Node.js does not document. network-hooks.ts checks at the start that the hooks on them work. */
import net from 'node:net';

export type Callback = (error?: Error | null) => void;

export interface Chunk {
  readonly chunk: string | Uint8Array;
  readonly encoding: BufferEncoding | 'buffer';
}

/** The native side of a socket. */
export interface Handle {
  close(callback: () => void): void;
  /** With TLS: the handle below this one, and its socket if the connection had one before. */
  readonly _parent?: Handle;
  _parentWrap?: Socket | null;
  /** With TLS: lets the handshake begin. */
  writesIssuedByPrevListenerDone?(): void;
}

export interface Socket extends net.Socket {
  _handle: Handle | null;
  /** With TLS: the socket below this one. */
  readonly _parent: Socket | null;
  /** The server that counts this connection. */
  _server: net.Server | null;
  /** `bytesWritten` includes its length. */
  _pendingData: { readonly length: number } | null;
  /** With TLS: whether the handshake has ended. */
  readonly _secureEstablished?: boolean;
  /** With TLS: the handle whose state is freed when the socket closes. */
  ssl?: Handle | null;
  readonly resetAndClosing?: boolean;
  readonly _isStdio?: boolean;
  /** Restarts the timer of `setTimeout()`. */
  _unrefTimer(): void;
  /** Both `_write` and `_writev` call this. */
  _writeGeneric(isList: boolean, data: Chunk['chunk'] | Chunk[], encoding: string, callback: Callback): void;
}

export interface TlsSocket extends Socket {
  /** @param hasActiveWrite whether the handshake must wait for the writes of the socket below */
  _wrapHandle(below: Socket | null, handle: Handle | undefined, hasActiveWrite: boolean): Handle;
}

/** Whether a socket is connected to the kernel, and not to a JavaScript stream. */
export function hasNativeConnection({ _handle: handle }: Socket): boolean {
  let lowest = handle;
  while (lowest?._parent !== undefined) {
    lowest = lowest._parent;
  }
  return lowest !== null && lowest.constructor.name !== 'JSStream';
}

/**
 * Moves the native connection of a socket to a new one that does not read. The caller then destroys the old socket, which emits its events
 * as usual, but closes nothing.
 * @param options.keepsServerOpen whether the `close()` of its server waits for the new socket
 */
export function detachConnection(socket: Socket, options: { readonly keepsServerOpen: boolean }): Socket {
  const handle = socket._handle as Handle;
  const below = handle._parentWrap;
  const heir = new net.Socket({ handle, pauseOnCreate: true } as object) as Socket;
  heir.on('error', () => {});
  if (below) {
    handle._parentWrap = detachConnection(below, options);
  }
  if (socket.ssl) {
    heir.ssl = socket.ssl;
    socket.ssl = null;
  }
  if (options.keepsServerOpen) {
    heir._server = socket._server;
    socket._server = null;
  }
  handle.close = (callback) => {
    Reflect.deleteProperty(handle, 'close');
    below?.destroy();
    setImmediate(callback);
  };
  return heir;
}

/** Reads a property that Node.js keeps under a symbol which it does not export. */
export function symbolProperty(object: object, description: string): unknown {
  const key = Object.getOwnPropertySymbols(object).find((symbol) => symbol.description === description);
  return key && Reflect.get(object, key);
}
