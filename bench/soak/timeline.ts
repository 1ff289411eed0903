import { setTimeout as sleep } from 'node:timers/promises';
import { OpenLoop } from '../measuring/open-loop.ts';
import type { Soak } from './context.ts';
import type { Monitor } from './monitor.ts';
import { retry } from './retry.ts';
import { mainDatabase, requireAlive, runningNodes, type SoakNode, type StopSignal } from './setup.ts';
import type { Fault } from './verdicts.ts';

/** Short runs shorten these intervals, so that they have the minimum numbers. */
const faultIntervalSeconds = 600;
const minFaults = 4;
const reportIntervalSeconds = 60;
const minReports = 6;

/** What happens when: the load, faults, changes of tenants and reports. The load lasts until all steps are done, even if they are late. */
export class Timeline {
  readonly faults: Fault[] = [];
  readonly #soak: Soak;
  readonly #seconds: number;
  readonly #startMs = performance.now();

  constructor(soak: Soak, seconds: number) {
    this.#soak = soak;
    this.#seconds = seconds;
  }

  async run(perSecond: number, tenantCount: number, monitor: Monitor): Promise<void> {
    const { workload, check } = this.#soak;
    const load = new OpenLoop(perSecond, workload.send);
    const ended = new AbortController();
    const reports = check('reports', () => this.#report(load, monitor, ended.signal));
    await Promise.all([
      check('faults', () => this.#injectFaults()),
      check('tenants', () => this.#changeTenants(Math.ceil(tenantCount / 2))),
      this.#until(this.#seconds),
    ]);
    await load.stop();
    ended.abort();
    await reports;
    await monitor.sample(this.#elapsedSeconds, load.outcomes);
  }

  get #elapsedSeconds(): number {
    return (performance.now() - this.#startMs) / 1000;
  }

  /** Resolves to false if the signal has ended the wait. */
  #until(seconds: number, signal?: AbortSignal): Promise<boolean> {
    return sleep(Math.max(0, seconds - this.#elapsedSeconds) * 1000, true, { signal }).catch(() => false);
  }

  #print(event: string): void {
    this.#soak.print(`${Math.round(this.#elapsedSeconds)} s: ${event}`);
  }

  async #report(load: OpenLoop, monitor: Monitor, signal: AbortSignal): Promise<void> {
    const interval = Math.min(reportIntervalSeconds, Math.ceil(this.#seconds / minReports));
    for (let due = interval; await this.#until(due, signal); due += interval) {
      await monitor.sample(this.#elapsedSeconds, load.outcomes.splice(0));
    }
  }

  async #injectFaults(): Promise<void> {
    const interval = Math.min(faultIntervalSeconds, this.#seconds / minFaults);
    let victim: SoakNode | undefined;
    for (let due = interval / 2; due < this.#seconds; due += interval) {
      await this.#until(due);
      // A restart hides a leak, so the second half spares all nodes but one.
      if (victim === undefined || due < this.#seconds / 2) {
        victim = await retry('find the primary', () => this.#primary());
      }
      await this.#interrupt(victim, this.faults.length % 2 === 0 ? 'SIGKILL' : 'SIGTERM');
      await this.#soak.elections.collect();
    }
  }

  async #primary(): Promise<SoakNode> {
    const { setup } = this.#soak;
    for (const node of runningNodes(setup)) {
      const { databases } = await node.client.status(setup.storedName(mainDatabase));
      if (databases[0]?.role === 'primary') {
        return node;
      }
    }
    throw new Error(`${mainDatabase} has no primary`);
  }

  async #interrupt(node: SoakNode, signal: StopSignal): Promise<void> {
    const { setup, workload } = this.#soak;
    requireAlive(node);
    const fault = { nodeId: node.nodeId, startMs: Date.now(), endMs: Number.POSITIVE_INFINITY };
    this.faults.push(fault);
    this.#print(`${signal} to ${node.name}`);
    await setup.interrupt(node, signal, async () => {
      await workload.insertPatiently(mainDatabase);
      this.#print(`a write has succeeded without ${node.name}`);
    });
    fault.endMs = Date.now();
    this.#print(`${node.name} is back`);
  }

  /** Replaces so many tenants, one at a time, and migrates all after a third of them. */
  async #changeTenants(count: number): Promise<void> {
    const { workload, elections, check } = this.#soak;
    for (let step = 0; step < count; step += 1) {
      await this.#until((step * this.#seconds) / count);
      if (step === Math.floor(count / 3)) {
        this.#print('the migration begins');
        await workload.migrate();
        this.#print('the migration is complete');
      }
      elections.watch(await workload.addTenant());
      await workload.visitTenant();
      await elections.unwatch(workload.oldestTenant);
      const problems = await workload.deleteOldestTenant();
      await check('writes', async () => problems);
    }
  }
}
