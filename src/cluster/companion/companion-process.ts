/** Starts the companion of a node with its first lease, and again if it ends. */
import { type ChildProcess, fork } from 'node:child_process';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { asQuorateError } from '../../errors/interface.ts';
import { type Runtime, siblingModule } from '../../runtime/interface.ts';
import type { CoordinatorSettings } from '../coordinator.ts';
import type { EtcdAddress } from '../etcd-session.ts';
import type { CompanionBeat, CompanionLink, LeaseNotice } from '../leases/companion-link.ts';

/** The members of a managed etcd, and the one that ends with this node. */
export interface ManagedMembers {
  readonly addresses: readonly EtcdAddress[];
  readonly ownAddress: EtcdAddress;
}

export type CompanionMessage =
  | { readonly kind: 'members'; readonly members: ManagedMembers }
  | { readonly kind: 'start'; readonly settings: CoordinatorSettings; readonly nodeProcessId: number }
  | { readonly kind: 'notice'; readonly notice: LeaseNotice };

export interface CompanionProcessOptions {
  readonly settings: CoordinatorSettings;
  readonly etcd: ManagedMembers | undefined;
  readonly runtime: Runtime;
  readonly onBeat: (beat: CompanionBeat) => void;
}

/** Minimum number of milliseconds between two starts. */
const restartIntervalMs = 10_000;

/** The companion has little to do, so it gets little memory and few threads. */
const nodeFlags = ['--disable-warning=ExperimentalWarning', '--max-semi-space-size=1', '--v8-pool-size=1'];

/** See the top of this file. */
export class CompanionProcess implements CompanionLink {
  readonly #options: CompanionProcessOptions;
  #child: ChildProcess | undefined;
  #nextStartMs = -Infinity;
  #sentAddresses: readonly EtcdAddress[] | undefined;

  constructor(options: CompanionProcessOptions) {
    this.#options = options;
  }

  send(notice: LeaseNotice): void {
    if (this.#child === undefined && notice.atMs >= this.#nextStartMs) {
      this.#nextStartMs = notice.atMs + restartIntervalMs;
      try {
        this.#start();
      } catch (error) {
        this.#onEnded(this.#child, asQuorateError(error).message);
      }
    }
    this.#sendMembers();
    this.#send({ kind: 'notice', notice });
  }

  #start(): void {
    const { settings, onBeat } = this.#options;
    const child = fork(fileURLToPath(siblingModule('companion-main', import.meta.url)), {
      serialization: 'advanced',
      execArgv: nodeFlags,
      // What an application preloads is not meant for the companion.
      env: { ...process.env, NODE_OPTIONS: '' },
      // In a session of its own, it survives a signal to the node's process group, and does not share the node's part of the processor.
      detached: process.platform !== 'win32',
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    });
    child.on('message', (beat) => onBeat(beat as CompanionBeat));
    child.on('exit', (code, signal) => this.#onEnded(child, signal ?? `exit code ${code}`));
    child.on('error', ({ message }) => this.#onEnded(child, message));
    child.unref();
    child.channel?.unref();
    this.#child = child;
    this.#sentAddresses = undefined;
    this.#sendMembers();
    this.#send({ kind: 'start', settings, nodeProcessId: process.pid });
  }

  #sendMembers(): void {
    const { etcd } = this.#options;
    if (etcd !== undefined && etcd.addresses !== this.#sentAddresses) {
      this.#sentAddresses = etcd.addresses;
      this.#send({ kind: 'members', members: { addresses: etcd.addresses, ownAddress: etcd.ownAddress } });
    }
  }

  #send(message: CompanionMessage): void {
    const child = this.#child;
    if (child?.connected && !child.send(message, () => {})) {
      this.#onEnded(child, 'it reads no messages');
    }
  }

  #onEnded(child: ChildProcess | undefined, reason: string): void {
    if (child === this.#child) {
      this.#kill();
      const hint = 'It is started again. Until then, a failover waits for the lease.';
      this.#options.runtime.logger.warn({ reason, hint }, 'the companion process has ended');
    }
  }

  #kill(): void {
    this.#child?.kill('SIGKILL');
    this.#child = undefined;
  }

  [Symbol.dispose](): void {
    this.#nextStartMs = Infinity;
    this.#kill();
  }
}
