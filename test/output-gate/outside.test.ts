/**
 * Everything that anybody has seen of a web application survives, whatever happens to its instances, and what survives is a prefix of its
 * writes over all files. Each instance starts with an empty disk.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fastPathsVariable } from '../../src/runtime/interface.ts';
import { createAuthority, issueCertificate } from '../../src/tls/certificate-authority.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { Container } from '../bucket/container.ts';
import { RandomSource } from '../random-source.ts';
import { firstSeed } from '../seeds.ts';
import { until } from '../until.ts';
import { connect } from './web-clients.ts';

const validity = { nowMs: Date.now(), ttlMs: 86_400_000 };
const authority = await createAuthority({ ...validity, commonName: 'authority' });
const { certificate: cert, privateKey: key } = await issueCertificate(authority, ['127.0.0.1'], validity);

/** The seven servers of the application, and the webhook. */
const channelCount = 8;
const retryMs = 200;
const isSlow = (request: string) => /^PUT .*archive.*\/log\//.test(request);
const files = ['app.db', 'archive.db', 'jobs.db'];

const serversOf = ({ output }: Container) =>
  [...output.matchAll(/^serves (.*) at (.*)$/gm)].map(([, name = '', url = '']) => ({ name, url }));

async function notesOf(container: Container): Promise<Set<string>> {
  return new Set((await (await fetch(`${serversOf(container)[0]?.url}/all`)).text()).split(',').filter(Boolean));
}

/** The notes that have survived without the write before them. */
function notesAfterGaps(notes: ReadonlySet<string>): string[] {
  return [...notes].filter((note) => {
    const [run, number] = note.split(':');
    return number !== '1' && !notes.has(`${run}:${Number(number) - 1}`);
  });
}

async function openWorld(t: TestContext, { lacksHooks = false, files = ['app.db'] } = {}) {
  const containers: Container[] = [];
  t.after(() => Promise.all(containers.map((container) => container.kill())));
  const fixture = await BucketFixture.open(t, { delayMs: [20, 120] });
  const random = new RandomSource(firstSeed);
  const seen = new Map<string, Set<string>>();
  const note = (channel: string, body: string) =>
    seen.set(channel, new Set([...(seen.get(channel) ?? []), ...body.split(',').filter(Boolean)]));
  const receiver = http.createServer(({ url = '' }, response) => note('webhook', url.slice(1)) && response.end());
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  t.after(() => receiver.close());
  const webhookUrl = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`;

  const visit = async (container: Container, name: string, url: string) => {
    const choices = new RandomSource(random.int(1, 1e9));
    while (!container.hasEnded) {
      try {
        using client = connect(name, url, authority.certificate);
        for (;;) {
          note(name, await client.ask(choices.pick(['write', 'cached', 'newest'])));
        }
      } catch {
        await sleep(retryMs);
      }
    }
  };
  const start = async () => {
    const name = `instance-${containers.length}`;
    const choices = { callsFunction: random.chance(0.3), seed: random.int(1, 1e9) };
    const options = { tls: { cert, key }, webhookUrl, lacksHooks, files, ...choices };
    const fastPathsOff = (firstSeed + containers.length) % 2 === 0 ? 'commit-delay' : '';
    const edit = () => `process.env.${fastPathsVariable} = '${fastPathsOff}';
      (await import('${import.meta.resolve('./web-app.ts')}')).runWebApp(${JSON.stringify(options)})`;
    const variables = {
      QUORATE_BACKUP_TO: await fixture.urlFor(name),
      QUORATE_COORDINATOR: 'bucket',
      QUORATE_OUTPUT_GATE: 'true',
      QUORATE_NODE_NAME: name,
      ...(files.length > 1 && { QUORATE_ROOT: '.' }),
    };
    const container = await Container.start(t, fixture, name, { edit, variables });
    containers.push(container);
    for (const server of serversOf(container)) {
      void visit(container, server.name, server.url);
    }
    return { container, toBucket: (await fixture.links(name)).toBucket };
  };
  const untilMoreIsSeen = (count = random.int(5, 30)) => {
    const before = new Map([...seen].map(([channel, { size }]) => [channel, size]));
    const hasMore = ([channel, { size }]: [string, Set<string>]) => size >= (before.get(channel) ?? 0) + count;
    return until(
      () => `all see more: ${containers.at(-1)?.output}`,
      () => [...seen].filter(hasMore).length === channelCount,
    );
  };
  const channelsWithLosses = async (container: Container) => {
    const earlier = structuredClone(seen);
    const kept = await notesOf(container);
    return [...earlier].filter(([, notes]) => [...notes].some((text) => !kept.has(text))).map(([channel]) => channel);
  };
  return { random, start, untilMoreIsSeen, channelsWithLosses };
}

const faultLists = [
  ['kill', 'stop', 'suspend', 'one slow file'],
  ['overlap', 'silent', 'refusing'],
] as const;

for (const faults of faultLists) {
  test(`all that was seen survives, and a prefix of the writes to three files: ${faults.join(', ')}`, {
    skip: s3ServerMissing,
  }, async (t) => {
    const { random, start, untilMoreIsSeen, channelsWithLosses } = await openWorld(t, { files });
    const order = new Map(faults.map((fault) => [fault, random.next()]));
    let current = await start();
    for (const [fault] of [...order].sort(([, one], [, other]) => one - other)) {
      await untilMoreIsSeen();
      const { container, toBucket } = current;
      if (fault === 'kill' || fault === 'stop') {
        await container.stop(fault === 'kill' ? 'SIGKILL' : 'SIGTERM');
      } else if (fault === 'suspend') {
        container.suspend();
      } else if (fault === 'one slow file') {
        toBucket.beforeRequest = async (request) => (isSlow(request) ? await new Promise(() => {}) : undefined);
        await until('its upload is repeated', () => toBucket.heldRequests.filter(isSlow).length > 1);
        await container.kill();
      } else if (fault !== 'overlap') {
        toBucket.set({ outage: fault });
      }
      current = await start();
      await untilMoreIsSeen();
      if (fault === 'suspend') {
        container.resume();
      }
      toBucket.set({ outage: 'none' });
      await untilMoreIsSeen(40);
      await container.kill();
      assert.deepEqual(await channelsWithLosses(current.container), [], fault);
      assert.deepEqual(notesAfterGaps(await notesOf(current.container)), [], fault);
    }
  });
}

test('without the hooks, each of them sees something that is lost', { skip: s3ServerMissing }, async (t) => {
  const { start, untilMoreIsSeen, channelsWithLosses } = await openWorld(t, { lacksHooks: true });
  const { container, toBucket } = await start();
  await untilMoreIsSeen();
  toBucket.beforeRequest = async (request) => assert.doesNotMatch(request, /\/app\//);
  await untilMoreIsSeen(50);
  await container.kill();
  assert.equal((await channelsWithLosses((await start()).container)).length, channelCount);
});
