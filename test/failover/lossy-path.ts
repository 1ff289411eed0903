import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { TestContext } from 'node:test';

/** A path to etcd that can lose the commit of a new group, or its answer. It is then cut until `mend` is called. */
export async function lossyPath(t: TestContext, endpoint: string) {
  const { hostname, port } = new URL(endpoint);
  const sockets = new Set<Socket>();
  let loss: { readonly key: string; readonly lost: 'commit' | 'answer' } | undefined;
  let isCut = false;
  const cut = () => {
    for (const socket of sockets) {
      socket.destroy();
    }
  };
  const server = createServer((client) => {
    const etcd = connect(Number(port), hostname);
    for (const socket of [client, etcd]) {
      sockets.add(socket);
      socket.on('error', () => {}).on('close', () => sockets.delete(socket));
    }
    etcd.on('data', (bytes) => isCut || client.write(bytes));
    client.on('close', () => etcd.end());
    client.on('data', (bytes: Buffer) => {
      const lost = loss !== undefined && bytes.includes(loss.key) ? loss.lost : undefined;
      if (!isCut && lost !== 'commit') {
        etcd.write(bytes);
      }
      isCut ||= lost !== undefined;
    });
  }).listen(0, '127.0.0.1');
  t.after(() => {
    cut();
    server.close();
  });
  await once(server, 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    lose(lost: 'commit' | 'answer', database: string): void {
      loss = { key: `group-names/${database}`, lost };
    },
    mend(): void {
      loss = undefined;
      isCut = false;
      cut();
    },
  };
}
