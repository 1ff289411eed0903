import type { EtcdProcessOptions } from '../../../src/cluster/managed-etcd/etcd-process.ts';
import type { RunningEtcd } from '../../../src/cluster/managed-etcd/etcd-program.ts';
import { QuorateError } from '../../../src/errors/interface.ts';
import type { FileSystem } from '../../../src/runtime/interface.ts';
import type { Owner } from '../simulated-time.ts';
import type { EtcdLogs, MemberData } from './etcd-log.ts';
import type { Leadership } from './etcd-network.ts';

/** A simulated etcd process, with the loop that starts it again. It ends with the process of its node. */
export class EtcdMemberProcess implements RunningEtcd {
  readonly processId = undefined;
  readonly #options: EtcdProcessOptions;
  readonly #life: Owner;
  readonly #files: FileSystem;
  readonly #logs: EtcdLogs;
  readonly #begun = Promise.withResolvers<QuorateError | undefined>();
  problem: QuorateError | undefined;
  damage: QuorateError | undefined;
  /** Undefined until it has joined. */
  data: MemberData | undefined;
  /** Whether it answers clients. etcd does so only after it has had a leader since its start. */
  serves = false;
  /** Its log conflicts with that of the leader, and it neither follows nor ends. */
  isStuck = false;
  leadership: Leadership | undefined;
  /** In simulated milliseconds. */
  campaignsAtMs = 0;
  failedStarts = 0;
  #hasEnded = false;

  constructor(
    options: EtcdProcessOptions,
    machine: { readonly life: Owner; readonly files: FileSystem },
    logs: EtcdLogs,
  ) {
    this.#options = options;
    this.#life = machine.life;
    this.#files = machine.files;
    this.#logs = logs;
    const data = logs.read(machine.files, this.flag('data-dir') ?? '');
    if (data === 'damaged') {
      this.panic('invalid database');
    } else if (data !== undefined) {
      this.store(data);
    }
  }

  /** Empty for a flag without a value. */
  flag(name: string): string | undefined {
    const found = this.#options.flags.find((flag) => flag === `--${name}` || flag.startsWith(`--${name}=`));
    return found?.slice(name.length + 3);
  }

  get name(): string {
    return this.flag('name') ?? '';
  }

  get peerUrl(): string {
    return this.flag('initial-advertise-peer-urls') ?? '';
  }

  get clientUrl(): string {
    return this.flag('advertise-client-urls') ?? '';
  }

  get isRunning(): boolean {
    return this.#life.alive && !this.#hasEnded && this.damage === undefined;
  }

  get startOutcome(): Promise<QuorateError | undefined> {
    return this.#begun.promise;
  }

  awaitStart(): Promise<QuorateError | undefined> {
    return this.startOutcome;
  }

  store(data: MemberData): void {
    this.data = data;
    this.problem = undefined;
    this.#logs.write(this.#files, this.flag('data-dir') ?? '', data);
    this.#begun.resolve(undefined);
  }

  panic(reason: string): void {
    this.damage = new QuorateError('DATABASE_CORRUPT', `etcd does not run: ${reason}`);
    this.problem = this.damage;
    this.#begun.resolve(this.damage);
  }

  /** It has ended at its start, and tries again. @param isLast whether `EtcdProcess` takes that for damage */
  failStart(reason: string, isLast: boolean): void {
    this.problem = new QuorateError('COORDINATOR_UNAVAILABLE', `etcd does not run: ${reason}`);
    this.failedStarts += 1;
    if (isLast) {
      this.panic(reason);
    }
  }

  endAsRemoved(): void {
    this.#hasEnded = true;
    this.problem = new QuorateError(
      'COORDINATOR_UNAVAILABLE',
      'the member has been permanently removed from the cluster',
    );
    this.#begun.resolve(this.problem);
    this.#options.onRemoved();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#hasEnded = true;
    this.#begun.resolve(new QuorateError('CANCELLED', 'etcd was stopped'));
  }
}
