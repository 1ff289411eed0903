import type { Socket } from 'node:net';

/**
 * Closes a socket with a TCP reset. A socket that is just sending its FIN is closed without one: libuv refuses to reset it, after which
 * Node.js never closes its handle, and the process hangs when it exits.
 */
export function resetSocket(socket: Socket): void {
  if (socket.writableEnded && !socket.writableFinished) {
    socket.destroy();
  } else {
    socket.resetAndDestroy();
  }
}
