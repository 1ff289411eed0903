/** A node with simulated time whose replicas exist only as far as scrubbing sees them. */
import { SimulatedRuntime } from '../../../../../test/simulation/simulated-runtime.ts';
import type { ComparedNode, PrepareOptions } from '../../../../grpc-client/interface.ts';
import { BackgroundWork } from '../../../../runtime/interface.ts';
import { ScrubScheduler } from '../scrub-scheduler.ts';
import { type CompletedScrub, type ScrubbedReplica, Scrubber } from '../scrubber.ts';

/** A copy of a database without tables. */
export function emptyCopy(stateDigest: Uint8Array = Buffer.alloc(32), txId: () => number = () => 1): ComparedNode {
  return {
    prepare: async (_marker: string, _options?: PrepareOptions) => Buffer.alloc(16),
    writeMarker: async () => txId(),
    pin: async () => txId(),
    ask: async () => ({ txId: txId(), schemaDigest: Buffer.alloc(32), stateDigest, tables: [] }) as never,
    end: async () => {},
  };
}

/** An open replica that has caught up, and equals its upstream, until a test changes a field. */
export class FakeReplica implements ScrubbedReplica {
  name = 'shop';
  localNode = emptyCopy();
  upstream = emptyCopy();
  isOpen = true;
  appliedTxId = 1;
  sizeBytes = 0;
  isFollowing = true;
  isCaughtUp = true;
  isDifferenceOpen = false;
  replication = {};

  withUpstream<T>(action: (upstream: ComparedNode) => Promise<T>): Promise<T> {
    return action(this.upstream);
  }

  async open(): Promise<void> {
    this.isOpen = true;
  }

  onDifference(): void {
    this.isDifferenceOpen = true;
  }

  onEqual(): void {
    this.isDifferenceOpen = false;
  }
}

export class ScrubbedNode implements Disposable {
  readonly scheduler: ScrubScheduler;
  readonly scrubbers: Scrubber[] = [];
  readonly time: SimulatedRuntime;
  readonly #bytesPerSecond: number;

  constructor({ intervalMs = 20_000, bytesPerSecond = 4 * 1024 * 1024, time = new SimulatedRuntime() } = {}) {
    const { runtime } = time;
    const work = new BackgroundWork({ runtime, cores: 2, processorMs: () => 0 });
    this.time = time;
    this.#bytesPerSecond = bytesPerSecond;
    this.scheduler = new ScrubScheduler({ runtime, work, scrubbers: () => this.scrubbers, intervalMs, bytesPerSecond });
    this.scheduler.start();
  }

  add(replica: ScrubbedReplica, lastScrub?: CompletedScrub): Scrubber {
    const { runtime } = this.time;
    const scrubber = new Scrubber({ runtime, replica, bytesPerSecond: this.#bytesPerSecond, lastScrub });
    this.scrubbers.push(scrubber);
    return scrubber;
  }

  [Symbol.dispose](): void {
    this.scheduler[Symbol.dispose]();
  }
}
