import { createNodeRuntime, isFastPathOn } from '../runtime/interface.ts';
import { Credentials } from './credentials.ts';
import { type ConnectionLimits, NodeConnections } from './node-connections.ts';
import type { ConnectOptions } from './types.ts';

type Identity = Pick<ConnectOptions, 'token' | 'user' | 'password' | 'ca'>;

/** One use of the connections to a node. Disposing of it again does nothing. */
export interface NodeHold extends Disposable {
  readonly connections: NodeConnections;
}

/** By identity and limits. An entry lasts as long as a client uses one of its nodes. */
const inUse = new Map<string, SharedNodes>();

/** The logins and connections of all clients of this thread that have the same credentials, trusted certificates and connection limits. */
export class SharedNodes {
  readonly credentials: Credentials;
  readonly #key: string;
  readonly #ca: string | undefined;
  readonly #limits: ConnectionLimits;
  readonly #runtime = createNodeRuntime();
  /** By address. */
  readonly #nodes = new Map<string, { readonly connections: NodeConnections; readonly holds: Set<NodeHold> }>();

  private constructor(key: string, identity: Identity, limits: ConnectionLimits) {
    this.credentials = new Credentials({ ...identity, timeoutMs: limits.connectTimeoutMs, clock: this.#runtime.clock });
    this.#key = key;
    this.#ca = identity.ca;
    this.#limits = limits;
  }

  /** @throws QuorateError INVALID_ARGUMENT without a token or a user and password */
  static of(
    { token, user, password, ca }: Identity,
    { connectTimeoutMs, pingIntervalMs, idleTimeoutMs }: ConnectionLimits,
  ): SharedNodes {
    const identity = { token, user, password, ca };
    const limits = { connectTimeoutMs, pingIntervalMs, idleTimeoutMs };
    const key = JSON.stringify([identity, limits]);
    const known = isFastPathOn('shared-connections') ? inUse.get(key) : undefined;
    return known ?? new SharedNodes(key, identity, limits);
  }

  /** Returns the connections to a node, which are closed when nobody holds them. */
  hold(url: string): NodeHold {
    const node = this.#nodes.get(url) ?? { connections: this.#newConnections(url), holds: new Set<NodeHold>() };
    const hold: NodeHold = {
      connections: node.connections,
      [Symbol.dispose]: () => {
        if (node.holds.delete(hold) && node.holds.size === 0) {
          node.connections.close();
          this.#forget(url);
        }
      },
    };
    node.holds.add(hold);
    this.#nodes.set(url, node);
    if (!inUse.has(this.#key)) {
      inUse.set(this.#key, this);
    }
    return hold;
  }

  #newConnections(url: string): NodeConnections {
    const { credentials } = this;
    return new NodeConnections({ url, credentials, limits: this.#limits, ca: this.#ca, runtime: this.#runtime });
  }

  #forget(url: string): void {
    this.#nodes.delete(url);
    if (this.#nodes.size === 0 && inUse.get(this.#key) === this) {
      inUse.delete(this.#key);
    }
  }
}
