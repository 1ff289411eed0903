import assert from 'node:assert/strict';
import fs from 'node:fs';
import { connect } from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { until } from '../../test/until.ts';
import { acceptProcesses, connectProcess, innerLinks, isNetworkFolder, type ProcessLink } from './process-links.ts';

function temporaryFolder(t: TestContext): string {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-links-'));
  t.after(() => fs.rmSync(folder, { recursive: true, force: true }));
  return folder;
}

const sent = [{ text: 'ä', large: 2n ** 62n }, new Uint8Array(3_000_000).fill(7), [undefined, null, -0], 'last'];

async function exchange(one: ProcessLink, other: ProcessLink): Promise<void> {
  const received: unknown[] = [];
  let ends = 0;
  one.onMessage(() => {}, assert.fail);
  other.onMessage((message) => received.push(message), assert.fail);
  for (const link of [one, other]) {
    link.onClose(() => {
      ends += 1;
    });
  }
  for (const message of sent) {
    one.send(message);
  }
  one.close();
  await until('both ends are closed', () => ends === 2);
  one.send('too late');
  assert.deepEqual(received, sent);
}

for (const [name, nested] of Object.entries({ short: 'a', 'too long for the address of a socket': 'a'.repeat(120) })) {
  test(`processes exchange messages of any size through a folder whose path is ${name}`, async (t) => {
    const folder = path.join(temporaryFolder(t), nested);
    assert.equal(await connectProcess(folder), undefined);
    const accepted = Promise.withResolvers<ProcessLink>();
    const listening = await acceptProcesses(folder, accepted.resolve);
    const link = await connectProcess(folder);
    assert.ok(link !== undefined);
    await exchange(link, await accepted.promise);
    await listening.close();
    assert.equal(await connectProcess(folder), undefined);
  });
}

test('a message in a later format of V8 is reported, and does not end the process', {
  skip: process.platform === 'win32',
}, async (t) => {
  const folder = path.join(temporaryFolder(t), 'links');
  const unreadable = Promise.withResolvers<void>();
  const listening = await acceptProcesses(folder, (link) => link.onMessage(() => assert.fail(), unreadable.resolve));
  t.after(() => listening.close());
  // Its length, the tag and number of the format, and `true`.
  connect(path.join(folder, 'socket')).end(Uint8Array.of(3, 0, 0, 0, 0xff, 0x7f, 0x54));
  await unreadable.promise;
});

test('both ends inside one process behave like those of two', async () => {
  await exchange(...innerLinks());
});

test('only the user of the process can connect, and a socket that a killed process has left is replaced', {
  skip: process.platform === 'win32',
}, async (t) => {
  const folder = path.join(temporaryFolder(t), 'links');
  fs.mkdirSync(folder);
  fs.writeFileSync(path.join(folder, 'socket'), '');
  const listening = await acceptProcesses(folder, () => {});
  const modes = [folder, path.join(folder, 'socket')].map((file) => fs.statSync(file).mode & 0o777);
  assert.deepEqual(modes, [0o700, 0o600]);
  await listening.close();
});

test('folders on network file systems are recognized', { skip: process.platform !== 'linux' }, (t) => {
  assert.equal(isNetworkFolder(os.tmpdir()), false);
  for (const type of [0x6969, 0xfe534d42, 0xfe534d42 | 0]) {
    const mocked = t.mock.method(fs, 'statfsSync', () => ({ type }));
    assert.equal(isNetworkFolder(os.tmpdir()), true);
    mocked.mock.restore();
  }
});
