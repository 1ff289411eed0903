import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { createServer, connect as openConnection, type Server, type Socket } from 'node:net';
import path from 'node:path';
import process from 'node:process';
import { deserialize, serialize } from 'node:v8';
import { inheritOwner, isRoot, makeOwnedFolder } from './file-owners.ts';
import { sharedTemporaryFolder } from './node-file-system.ts';

/** One end of a connection between two processes of the same user on this machine. Messages are cloned and stay in order. */
export interface ProcessLink {
  /** Ignored after the end of the connection. */
  send(message: unknown): void;
  /**
   * Call both at once, because messages may be waiting.
   * @param onUnreadable called for a message in a later format of `v8.serialize`, from a newer Node.js
   */
  onMessage(listener: (message: unknown) => void, onUnreadable: () => void): void;
  /** Also called after `close`, which sends the last messages first. */
  onClose(listener: () => void): void;
  close(): void;
}

/** How long a closed connection may take to send its last messages, in milliseconds. */
const maxFlushMs = 500;

/** Bytes before each message: its length. */
const headBytes = 4;

class SocketLink implements ProcessLink {
  readonly #socket: Socket;
  readonly #chunks: Buffer[] = [];
  #receivedBytes = 0;

  constructor(socket: Socket) {
    this.#socket = socket;
    // What follows is `close`.
    socket.on('error', () => {});
  }

  send(message: unknown): void {
    if (this.#socket.writable) {
      const content = serialize(message);
      const head = Buffer.allocUnsafe(headBytes);
      head.writeUInt32LE(content.length);
      this.#socket.write(Buffer.concat([head, content]));
    }
  }

  onMessage(listener: (message: unknown) => void, onUnreadable: () => void): void {
    this.#socket.on('data', (chunk: Buffer) => {
      this.#chunks.push(chunk);
      this.#receivedBytes += chunk.length;
      for (let content = this.#next(); content !== undefined; content = this.#next()) {
        let message: unknown;
        try {
          message = deserialize(content);
        } catch {
          onUnreadable();
          continue;
        }
        listener(message);
      }
    });
  }

  /** The next complete message. */
  #next(): Buffer | undefined {
    if (this.#receivedBytes < headBytes) {
      return undefined;
    }
    const sizeBytes = headBytes + (this.#take(headBytes, false) as Buffer).readUInt32LE();
    return this.#receivedBytes < sizeBytes ? undefined : this.#take(sizeBytes, true).subarray(headBytes);
  }

  /** The first bytes of what was received; large messages are only joined when they are complete. */
  #take(sizeBytes: number, removes: boolean): Buffer {
    const [first = Buffer.alloc(0)] = this.#chunks;
    const joined = first.length >= sizeBytes ? first : Buffer.concat(this.#chunks);
    if (joined !== first) {
      this.#chunks.splice(0, this.#chunks.length, joined);
    }
    if (removes) {
      this.#receivedBytes -= sizeBytes;
      this.#chunks.splice(0, 1, ...(joined.length > sizeBytes ? [joined.subarray(sizeBytes)] : []));
    }
    return joined.subarray(0, sizeBytes);
  }

  onClose(listener: () => void): void {
    this.#socket.on('close', listener);
  }

  close(): void {
    this.#socket.destroySoon();
    // The other process may be suspended.
    setTimeout(() => this.#socket.destroy(), maxFlushMs).unref();
  }
}

/** One end of a connection inside this process. */
class InnerLink implements ProcessLink {
  other: InnerLink | undefined;
  receive: (message: unknown) => void = () => {};
  readonly #onClose: (() => void)[] = [];

  send(message: unknown): void {
    const { other } = this;
    setImmediate(() => other?.receive(message));
  }

  onMessage(listener: (message: unknown) => void): void {
    this.receive = listener;
  }

  onClose(listener: () => void): void {
    this.#onClose.push(listener);
  }

  end(): void {
    for (const listener of this.#onClose) {
      listener();
    }
  }

  close(): void {
    const { other } = this;
    if (other !== undefined) {
      this.other = undefined;
      other.other = undefined;
      setImmediate(() => {
        this.end();
        other.end();
      });
    }
  }
}

/** Both ends of a connection inside this process, which clones no messages. */
export function innerLinks(): readonly [ProcessLink, ProcessLink] {
  const one = new InnerLink();
  const other = new InnerLink();
  one.other = other;
  other.other = one;
  return [one, other];
}

/** Systems allow about 104 bytes. */
const maxAddressBytes = 100;

const socketName = 'socket';

/** Node.js cannot tell the user of a connection. So if root shares its socket with a user, it has a second one that only root can reach. */
const rootSocketBeside = (address: string) => path.join(path.dirname(address), 'root');

/** File with the address of the socket, if that cannot be in the folder. */
const addressName = 'address';

export interface ListeningProcess {
  close(): Promise<void>;
}

/**
 * Accepts connections from processes of root and of the owner of this folder, which is created if missing. Only one process at a time may
 * do this.
 * @param onLink also gets the id of the user, if this process is root and the other one may not be
 */
export async function acceptProcesses(
  folder: string,
  onLink: (link: ProcessLink, userId?: number) => void,
): Promise<ListeningProcess> {
  const inside = path.join(folder, socketName);
  const elsewhere = path.join(folder, addressName);
  fs.rmSync(folder, { recursive: true, force: true });
  makeOwnedFolder(folder, 0o700);
  const { uid } = fs.statSync(folder);
  const isShared = isRoot() && uid !== 0;
  const links = new Set<ProcessLink>();
  const serverFor = (userId?: number) =>
    createServer((socket) => {
      const link = new SocketLink(socket);
      links.add(link);
      link.onClose(() => links.delete(link));
      onLink(link, userId);
    });
  const server = serverFor();
  const userServer = serverFor(uid);
  const listensAt = async (address: string) => {
    await listen(server, isShared ? rootSocketBeside(address) : address);
    if (isShared) {
      await listen(userServer, address);
      inheritOwner(address);
    }
    return true;
  };
  const hasRoom = process.platform !== 'win32' && Buffer.byteLength(inside) <= maxAddressBytes;
  const isInside = hasRoom && (await listensAt(inside).catch(() => false));
  const own =
    isInside || process.platform === 'win32'
      ? undefined
      : fs.mkdtempSync(path.join(sharedTemporaryFolder(), 'quorate-'));
  if (!isInside) {
    const address = own === undefined ? `\\\\.\\pipe\\quorate-${randomUUID()}` : path.join(own, socketName);
    await listensAt(address);
    if (own !== undefined && isShared) {
      inheritOwner(address, folder);
      inheritOwner(own, folder);
    }
    fs.writeFileSync(`${elsewhere}.new`, address);
    inheritOwner(`${elsewhere}.new`);
    fs.renameSync(`${elsewhere}.new`, elsewhere);
  }
  return {
    async close() {
      const closed = Promise.allSettled([server, userServer].map((one) => one[Symbol.asyncDispose]()));
      for (const link of links) {
        link.close();
      }
      await closed;
      for (const left of [elsewhere, own]) {
        if (left !== undefined) {
          fs.rmSync(left, { recursive: true, force: true });
        }
      }
    },
  };
}

/** The folder is private already; this also protects sockets in folders that were copied or opened up. */
async function listen(server: Server, address: string): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  server.once('error', reject);
  server.listen(address, resolve);
  await promise;
  server.off('error', reject);
  if (process.platform !== 'win32') {
    fs.chmodSync(address, 0o600);
  }
}

/** Connects to the process that accepts connections in this folder; undefined if there is none. */
export async function connectProcess(folder: string): Promise<ProcessLink | undefined> {
  const elsewhere = path.join(folder, addressName);
  const { promise, resolve } = Promise.withResolvers<ProcessLink | undefined>();
  try {
    const address = fs.existsSync(elsewhere) ? fs.readFileSync(elsewhere, 'utf8') : path.join(folder, socketName);
    const ofRoot = rootSocketBeside(address);
    const socket = openConnection(isRoot() && fs.existsSync(ofRoot) ? ofRoot : address);
    socket.once('error', () => resolve(undefined));
    socket.once('connect', () => resolve(new SocketLink(socket)));
  } catch {
    return undefined;
  }
  return await promise;
}

/** NFS, SMB 1 to 3, NCP, AFS, Coda, Ceph, Lustre, GPFS and BeeGFS; see https://man7.org/linux/man-pages/man2/statfs.2.html */
const networkTypes: ReadonlySet<number> = new Set([
  ...[0x6969, 0x517b, 0x564c, 0x5346414f, 0x6b414653, 0x73757245],
  ...[0xff534d42, 0xfe534d42, 0x00c36400, 0x0bd00bd0, 0x47504653, 0x19830326],
]);

/** Whether a folder is on a network file system, as far as the system tells. */
export function isNetworkFolder(folder: string): boolean {
  // The number is unsigned, but some systems return it with a sign.
  return process.platform === 'linux' && networkTypes.has(fs.statfsSync(folder).type >>> 0);
}
