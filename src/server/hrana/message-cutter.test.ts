import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { RandomSource } from '../../../test/random-source.ts';
import { MessageCutter } from './message-cutter.ts';

// The declarations of `ws` lack these exports.
const { Receiver, Sender } = createRequire(import.meta.url)('ws');

const maxBytes = 300;

test('long messages are cut and others stay whole, however they are split into frames and packets', () => {
  for (let seed = 1; seed <= 200; seed += 1) {
    const random = new RandomSource(seed);
    const frame = (data: Buffer, opcode: number, fin: boolean): Buffer[] =>
      Sender.frame(data, { opcode, fin, mask: true, readOnly: true });
    const lengths = [0, 5, 126, maxBytes - 1, maxBytes, maxBytes + 1, 1_000, 70_000];
    const messages = Array.from({ length: 8 }, (_, index) => Buffer.alloc(random.pick(lengths), `message ${index}`));
    const frames: Buffer[] = [];
    let sentPings = 0;
    for (const message of messages) {
      const cuts = Array.from({ length: random.int(0, 3) }, () => Math.min(random.pick(lengths), message.length));
      const ends = [...cuts.sort((one, other) => one - other), message.length];
      for (const [index, end] of ends.entries()) {
        frames.push(
          ...frame(message.subarray(ends[index - 1] ?? 0, end), index === 0 ? 2 : 0, index === ends.length - 1),
        );
        frames.push(...frame(Buffer.from('ping'), 9, true));
        sentPings += 1;
      }
    }
    const receiver = new Receiver({ isServer: true, maxPayload: maxBytes });
    const received: Buffer[] = [];
    let pings = 0;
    receiver.on('message', (message: Buffer) => received.push(message));
    receiver.on('ping', () => {
      pings += 1;
    });
    const cutter = new MessageCutter(maxBytes);
    const stream = Buffer.concat(frames);
    for (let at = 0; at < stream.length;) {
      const end = at + random.pick([1, 2, 7, 200, 20_000]);
      receiver.write(cutter.filter(stream.subarray(at, end)));
      at = end;
    }
    const expected = messages.map((message) => message.subarray(0, maxBytes));
    assert.deepEqual([received, pings], [expected, sentPings], `seed ${seed}`);
  }
});
