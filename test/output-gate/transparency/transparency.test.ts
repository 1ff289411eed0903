/**
 * Apart from timing, a program cannot tell that the gate is on. Two programs on a bucket, one of them with the gate, play the same random
 * plans against peers in this process. Both sides must see the same bytes and events in both.
 *
 * `QUORATE_GATE_SEEDS=50` plays more seeds, `QUORATE_SEED` begins with another, and `QUORATE_GATE_SCENARIO` keeps the scenarios whose names
 * contain it.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { inspect, isDeepStrictEqual } from 'node:util';
import { createAuthority, issueCertificate } from '../../../src/tls/interface.ts';
import { s3ServerMissing } from '../../backup/s3-server.ts';
import { BucketFixture } from '../../bucket/bucket-fixture.ts';
import { Container } from '../../bucket/container.ts';
import { seedRange } from '../../seeds.ts';
import { until } from '../../until.ts';
import { host } from './connections.ts';
import { Mailbox } from './mailbox.ts';
import { type Plan, plansOf } from './plans.ts';
import type { Order } from './program.ts';
import { scenarios } from './scenarios.ts';
import { Side } from './side.ts';

const seeds = seedRange(Number(process.env['QUORATE_GATE_SEEDS'] ?? 3));
const scenarioFilter = process.env['QUORATE_GATE_SCENARIO'] ?? '';
const concurrentPlans = 12;

/** No further plan begins after so many have failed, because each hang takes long. */
const maxFailures = 10;

const validity = { nowMs: Date.now(), ttlMs: 86_400_000 };
const authority = await createAuthority({ ...validity, commonName: 'authority' });
const { certificate: cert, privateKey: key } = await issueCertificate(authority, [host], validity);
const tls = { cert, key, ca: authority.certificate };

async function startProgram(t: TestContext, { hasGate }: { readonly hasGate: boolean }) {
  let container: Container | undefined;
  t.after(() => container?.kill());
  const fixture = await BucketFixture.open(t, { delayMs: [5, 20] });
  const folder = path.join(fixture.root, 'mail');
  const edit = () =>
    `await (await import('${import.meta.resolve('./program.ts')}')).runProgram(${JSON.stringify({ folder, tls, hasGate })})`;
  const program = await Container.start(t, fixture, 'program', { edit, settings: { 'output-gate': hasGate } });
  container = program;
  const { toBucket } = await fixture.links('program');
  const mailbox = new Mailbox(folder);
  let orderCount = 0;

  /** Fails as soon as the program has ended. */
  const whileAlive = <Result>(work: Promise<Result>) =>
    Promise.race([work, program.ended.then(() => assert.fail(`the program has ended: ${program.output}`))]);
  const order = (what: Order) => {
    mailbox.post(`order ${orderCount}`, what);
    return whileAlive(mailbox.receive(`taken ${orderCount++}`));
  };
  const play = async (plan: Plan) => {
    await order({ kind: 'play', plan });
    const peer = new Side(plan, { name: 'peer', folder, tls, commit: () => {} });
    return await whileAlive(peer.play(scenarios[plan.scenario]!));
  };
  return { program, toBucket, order, play };
}

type Program = Awaited<ReturnType<typeof startProgram>>;

const warningsOf = ({ program }: Program) => program.output.match(/\w*Warning:/g);

/** While the log cannot reach the bucket, the program commits and goes on, but what it sends does not arrive. */
async function assertHolds({ program, toBucket, order }: Program): Promise<void> {
  let received = '';
  await using server = net.createServer((socket) => {
    socket.on('data', (chunk) => {
      received += chunk;
    });
  });
  server.on('connection', (socket) => socket.unref().on('error', () => {}));
  await once(server.listen(0, host), 'listening');
  const uploads = Promise.withResolvers<void>();
  toBucket.beforeRequest = async (request) => (/^PUT .*\/app\/.*\/log\//.test(request) ? uploads.promise : undefined);
  try {
    await order({ kind: 'probe', port: (server.address() as net.AddressInfo).port });
    await order({ kind: 'ping' });
    assert.equal(received, '', 'output is held');
  } finally {
    uploads.resolve();
  }
  await until(
    () => `held output arrives: ${program.output}`,
    () => received === 'committed',
  );
}

/** Returns what is wrong, if anything. */
async function compare(plan: Plan, gated: Program, plain: Program): Promise<string[]> {
  const [withGate, withoutGate] = await Promise.all(
    [gated, plain].map(({ play }) => play(plan).catch((error) => String(error))),
  );
  const hasSucceeded = typeof withGate === 'object' && !withGate.program.failure && !withGate.peer.failure;
  if (hasSucceeded && isDeepStrictEqual(withGate, withoutGate)) {
    return [];
  }
  const repeat = `QUORATE_SEED=${plan.seed} QUORATE_GATE_SEEDS=1 QUORATE_GATE_SCENARIO='${plan.scenario}'`;
  return [`${repeat}\n${inspect({ plan, withGate, withoutGate }, { depth: null, breakLength: 200, compact: 3 })}`];
}

test('a program and its peers see the same bytes and events with and without the gate', {
  skip: s3ServerMissing,
}, async (t) => {
  const plans = seeds.flatMap((seed) => plansOf(seed, scenarios));
  const waiting = plans.filter(({ scenario }) => scenario.includes(scenarioFilter));
  assert.notEqual(waiting.length, 0, 'some scenario is chosen');
  const [gated, plain] = await Promise.all([startProgram(t, { hasGate: true }), startProgram(t, { hasGate: false })]);
  await assertHolds(gated);
  const failures: string[] = [];
  const playWaiting = async () => {
    for (let plan = waiting.shift(); plan !== undefined && failures.length < maxFailures; plan = waiting.shift()) {
      failures.push(...(await compare(plan, gated, plain)));
    }
  };
  await Promise.all(Array.from({ length: concurrentPlans }, playWaiting));
  assert.ok(failures.length === 0, failures.join('\n\n'));
  // A gate that has switched itself off would make the comparison pointless.
  await assertHolds(gated);
  assert.deepEqual(warningsOf(gated), warningsOf(plain), `the gate adds no warning: ${gated.program.output}`);
});
