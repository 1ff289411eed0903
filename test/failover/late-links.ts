import process from 'node:process';
import { findFreePorts } from '../../demo/free-port.ts';
import { TcpProxy } from '../faults/tcp-proxy.ts';
import type { TestScope } from '../server-process.ts';

/** The reason to skip a test that uses `LateLinks`, or false. Only Linux has all of 127.0.0.0/8 by default. */
export const lateLinksMissing = process.platform !== 'linux' && 'needs the loopback addresses of Linux';

/**
 * Links on which whatever members of a group say to each other is late. Each server listens on a loopback address of its own
 * and tells the others that of a proxy; this process reaches the servers past the proxies.
 */
export class LateLinks {
  readonly #links: ReadonlyMap<string, TcpProxy>;
  readonly #names: readonly string[];

  private constructor(names: readonly string[], links: ReadonlyMap<string, TcpProxy>) {
    this.#names = names;
    this.#links = links;
  }

  static async open(t: TestScope, names: readonly string[]): Promise<LateLinks> {
    const links = new Map<string, TcpProxy>();
    for (const [i, name] of names.entries()) {
      const [port = 0] = await findFreePorts(ownHost(i), [0]);
      const proxy = await TcpProxy.listen({ host: toldHost(i), port, targetHost: ownHost(i), targetPort: port });
      t.after(() => proxy[Symbol.asyncDispose]());
      links.set(name, proxy);
    }
    return new LateLinks(names, links);
  }

  /** Flags of the server of a name. */
  flags(name: string): string[] {
    const i = this.#names.indexOf(name);
    const { port } = this.#link(name);
    return [`--address=${ownHost(i)}`, `--port=${port}`, `--advertise-address=${toldHost(i)}`];
  }

  /** From now on what is said takes so many milliseconds each way, or up to as many more. */
  delay(delayMs: number, jitterMs: number): void {
    for (const link of this.#links.values()) {
      link.set({ delayMs, jitterMs });
    }
  }

  /** Delays only the calls that the others make to one server, and their answers. */
  delayCallsTo(name: string, delayMs: number): void {
    this.#link(name).set({ delayMs });
  }

  /** Resets the connections to a server, and refuses new ones until the result is disposed of. */
  refuse(name: string): Disposable {
    const link = this.#link(name);
    link.refuse();
    link.reset();
    return { [Symbol.dispose]: () => link.heal() };
  }

  /** Connections that go through the proxies. */
  get connections(): number {
    return [...this.#links.values()].reduce((sum, link) => sum + link.connections, 0);
  }

  #link(name: string): TcpProxy {
    const link = this.#links.get(name);
    if (link === undefined) {
      throw new Error(`there is no link to ${name}`);
    }
    return link;
  }
}

function ownHost(index: number): string {
  return `127.0.1.${index + 1}`;
}

function toldHost(index: number): string {
  return `127.0.2.${index + 1}`;
}
