/** Installs the hooks that hold network output, and checks them, because they rely on the internals of Node.js. */
import net from 'node:net';
import process from 'node:process';
import { holdDatagrams } from './held-datagrams.ts';
import { holdHttp2 } from './held-http2.ts';
import { hasHeldOutput, holdSockets } from './held-sockets.ts';
import type { Hold, SuspendGate, TakeHold } from './hold.ts';

/**
 * From now on, whatever this thread sends waits for the hold of its time. Call this once.
 * @throws Error if some output would not wait
 */
export function holdNetworkOutput(takeHold: TakeHold, suspendGate: SuspendGate): void {
  let probe: Hold | undefined = { state: 'held', listeners: new Set() };
  try {
    holdSockets(() => probe ?? takeHold());
    checkSockets();
  } finally {
    probe = undefined;
  }
  holdHttp2(suspendGate);
  holdDatagrams(takeHold, suspendGate);
}

/** Writes to sockets that are connected to nothing, in each way in which programs do. */
function checkSockets(): void {
  const { IncomingMessage, ServerResponse } = process.getBuiltinModule('node:http');
  const { TLSSocket } = process.getBuiltinModule('node:tls');
  checkHeld('write()', (socket) => socket.write('probe'));
  checkHeld('end()', (socket) => socket.end());
  checkHeld('HTTP', (socket) => {
    const response = new ServerResponse(new IncomingMessage(socket));
    response.assignSocket(socket);
    response.end('probe');
  });
  const methods = ['write', 'end', '_write', '_writev', '_writeGeneric', '_final', '_destroy'];
  if (methods.some((name) => Reflect.get(TLSSocket.prototype, name) !== Reflect.get(net.Socket.prototype, name))) {
    throw new Error('TLS bypasses the hook');
  }
}

function checkHeld(subject: string, send: (socket: net.Socket) => void): void {
  const socket = new net.Socket().on('error', () => {});
  try {
    send(socket);
    if (!hasHeldOutput(socket)) {
      throw new Error(`${subject} bypasses the hook`);
    }
  } finally {
    socket.destroy();
  }
}
