/**
 * Plays a hosting platform against the program in docs/bucket.md, unchanged and with default settings. More events:
 * QUORATE_PLATFORM_EVENTS=300 npm test -- test/bucket/platform.test.ts
 *
 * The program numbers its visits, so a write that was lost, or a second writer, shows as a number that is not higher than an earlier one.
 */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { after, before, suite, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { RandomSource } from '../random-source.ts';
import { firstSeed } from '../seeds.ts';
import type { TestScope } from '../server-process.ts';
import { until } from '../until.ts';
import { BucketFixture } from './bucket-fixture.ts';
import { Container } from './container.ts';

const eventCount = Number(process.env['QUORATE_PLATFORM_EVENTS'] ?? 10);

/** Milliseconds between two requests to one instance. */
const visitPauseMs = 100;

class Platform {
  readonly #scope: TestScope;
  readonly #fixture: BucketFixture;
  readonly #random: RandomSource;
  readonly #answered = new Set<number>();
  readonly #violations: string[] = [];
  #highest = 0;
  #launchCount = 0;
  #current: { readonly name: string; readonly container: Container } | undefined;

  constructor(scope: TestScope, fixture: BucketFixture, random: RandomSource) {
    this.#scope = scope;
    this.#fixture = fixture;
    this.#random = random;
  }

  get #serving(): Container {
    return this.#current?.container as Container;
  }

  /** @param variables replace the settings file, together with `QUORATE_BACKUP_TO` */
  async #launch(variables?: Readonly<Record<string, string>>): Promise<Container> {
    this.#launchCount += 1;
    const name = `container-${this.#launchCount}`;
    const container = await Container.launch(this.#scope, this.#fixture, name, {
      isReachable: this.#random.int(0, 1) === 0,
      ...(variables && { variables: { ...variables, QUORATE_BACKUP_TO: await this.#fixture.urlFor(name) } }),
    });
    this.#current = { name, container };
    void this.#sendTraffic(name, container);
    return container;
  }

  /** Every instance gets requests for as long as it runs. */
  async #sendTraffic(name: string, container: Container): Promise<void> {
    while (!container.hasEnded) {
      await (container.isReady ? this.#visit(name, container) : undefined);
      await sleep(visitPauseMs);
    }
  }

  async #visit(name: string, container: Container): Promise<boolean> {
    const highestBefore = this.#highest;
    const visit = await container.visit();
    if ('number' in visit) {
      if (visit.number <= highestBefore || this.#answered.has(visit.number)) {
        this.#violations.push(`${name} has answered with ${visit.number} after ${highestBefore} was answered`);
      }
      this.#answered.add(visit.number);
      this.#highest = Math.max(this.#highest, visit.number);
    }
    return 'number' in visit;
  }

  async start(): Promise<void> {
    const container = await this.#launch();
    assert.ok(await container.ready(), container.output);
  }

  /** Sends a signal, kills the process after a grace period, and deletes its disk. */
  async #remove(container: Container): Promise<void> {
    const ended = new AbortController();
    container.signal(this.#random.pick(['SIGTERM', 'SIGINT', 'SIGKILL'] as const));
    const graceMs = this.#random.pick([0, 50, 500, 3_000, 10_000]);
    await Promise.race([container.ended, sleep(graceMs, undefined, ended).catch(() => {})]);
    ended.abort();
    await container.kill();
    rmSync(container.folder, { recursive: true, force: true });
  }

  #letPass(maxMs: number): Promise<void> {
    return sleep(this.#random.int(0, maxMs));
  }

  async stopThenStart(): Promise<void> {
    await this.#remove(this.#serving);
    await this.start();
  }

  async overlap(): Promise<void> {
    const old = this.#serving;
    await this.start();
    await this.#letPass(2_000);
    await this.#remove(old);
  }

  /** The third instance starts at any moment of the deployment of the second, and must serve while both others run. */
  async overlapThree(): Promise<void> {
    const first = this.#serving;
    const second = await this.#launch();
    const { requests } = (await this.#fixture.links(this.#current?.name ?? '')).toBucket;
    // The bucket orders the starts, so the second instance must be there first.
    await until('the second instance commits', () => requests.some((request) => /^PUT .*cluster\/log/.test(request)));
    await this.#letPass(3_000);
    await this.start();
    await this.check();
    await Promise.all([this.#remove(first), this.#remove(second)]);
  }

  /** An image without the settings file is refused, until the platform also sets the coordinator. */
  async deployIncompleteSettings(): Promise<void> {
    const old = this.#serving;
    if (this.#random.int(0, 1) === 0) {
      await this.#remove(old);
    }
    const incomplete = await this.#launch({});
    assert.equal(await incomplete.ready(), false);
    assert.match(incomplete.output, /has a coordinator, which this node does not use/);
    const corrected = await this.#launch({ QUORATE_COORDINATOR: 'bucket' });
    assert.ok(await corrected.ready(), corrected.output);
    await this.#remove(old);
  }

  async abortDeployment(): Promise<void> {
    const old = this.#current;
    const next = await this.#launch();
    await this.#letPass(5_000);
    await this.#remove(next);
    this.#current = old;
  }

  async liveForSeconds(): Promise<void> {
    await this.#remove(this.#serving);
    const shortLived = await this.#launch();
    await this.#letPass(4_000);
    await this.stopThenStart();
    assert.ok(shortLived.hasEnded);
  }

  async suspend(): Promise<void> {
    this.#serving.suspend();
    await this.#letPass(8_000);
    this.#serving.resume();
  }

  async suspendAndReplace(): Promise<void> {
    const old = this.#serving;
    old.suspend();
    await this.start();
    await this.#letPass(1_000);
    old.resume();
    await this.#letPass(4_000);
    await this.#remove(old);
  }

  async loseBucket(): Promise<void> {
    const { toBucket } = await this.#fixture.links(this.#current?.name ?? '');
    toBucket.set({ outage: this.#random.pick(['silent', 'refusing', 'expired token'] as const) });
    await this.#letPass(10_000);
    toBucket.set({ outage: 'none' });
  }

  /** The application must come back by itself. */
  async check(): Promise<void> {
    const name = this.#current?.name ?? '';
    await until(
      () => `${name} answers: ${this.#serving.output.slice(-2_000)}`,
      () => this.#visit(name, this.#serving),
    );
    assert.deepEqual(this.#violations, []);
  }
}

const events = [
  'overlap',
  'overlap',
  'overlapThree',
  'deployIncompleteSettings',
  'stopThenStart',
  'abortDeployment',
  'liveForSeconds',
  'suspend',
  'suspendAndReplace',
  'loseBucket',
] as const;

// Each event is a test with a time limit of its own.
suite(`no platform event loses a write or needs an operator: seed ${firstSeed}`, { skip: s3ServerMissing }, () => {
  const random = new RandomSource(firstSeed);
  const cleanups = new AsyncDisposableStack();
  const scope: TestScope = { after: (cleanup) => cleanups.defer(async () => void (await cleanup())) };
  let platform: Platform;

  before(async () => {
    platform = new Platform(scope, await BucketFixture.open(scope, { delayMs: [5, 30] }), random);
    await platform.start();
  });
  after(() => cleanups.disposeAsync());

  // Events are drawn without replacement, so that a short run has every kind.
  let remaining: (typeof events)[number][] = [];
  for (let number = 1; number <= eventCount; number += 1) {
    remaining = remaining.length === 0 ? [...events] : remaining;
    const event = random.pick(remaining);
    remaining.splice(remaining.indexOf(event), 1);
    test(`event ${number}: ${event}`, async () => {
      await platform[event]();
      await platform.check();
    });
  }
});
