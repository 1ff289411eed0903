/** What programs do with raw sockets. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type net from 'node:net';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { accept, connect, dial } from './connections.ts';
import { type Choices, maxSizeBytes } from './plans.ts';
import type { Scenario, Side } from './side.ts';
import { check, contentOf, endless, piecesOf, read, receive, send, write, written } from './transfers.ts';

const timeoutMs = 200;

/** Content that each kernel takes although the peer does not read. */
const fitsKernel: Choices = { sizeBytes: [1, 500, 30_000], pieceBytes: [1_000, 16_384] };

/** Notes the events of both directions, and resolves after 'close'. */
async function watch(side: Side, socket: net.Socket): Promise<void> {
  // Together with those of a pipeline, these listeners exceed the default.
  socket.setMaxListeners(20);
  await Promise.all([side.watch('writing', socket, ['finish', 'error']), side.watch('reading', socket, ['end'])]);
}

/** Connects, does something, and waits for the socket to close. */
function using(act: (side: Side, socket: net.Socket) => Promise<unknown>, { allowHalfOpen = true } = {}) {
  return async (side: Side) => {
    const socket = await connect(side, { allowHalfOpen });
    const closed = watch(side, socket);
    await act(side, socket);
    await closed;
  };
}

async function sendAndCount(side: Side, socket: net.Socket): Promise<void> {
  const closed = new Promise((resolve) => socket.once('close', resolve));
  await send(side, socket);
  side.note('bytesWritten', `${socket.bytesWritten} after the last write`);
  await closed;
  side.note('bytesWritten', `${socket.bytesWritten} after close`);
}

const sendsAndReceives = using((side, socket) => Promise.all([sendAndCount(side, socket), receive(side, socket)]));

const sendsFirst = using((side, socket) => Promise.all([send(side, socket), receive(side, socket)]));

const answersAfterEnd = using(async (side, socket) => {
  await receive(side, socket);
  await sendAndCount(side, socket);
});

const receivesAndEnds = using(async (side, socket) => {
  await receive(side, socket);
  socket.end();
});

/** Reads up to the end of a connection that the program has destroyed. Whether that end is clean depends on timing. */
async function readRemains(side: Side, { after = '' } = {}): Promise<Buffer> {
  const socket = (await connect(side)).on('error', () => {});
  if (after !== '') {
    await side.hear(after);
  }
  const received = await read(side, socket);
  side.tell('received');
  return received;
}

/** Writes until the socket closes, and returns the bytes whose callbacks have succeeded. */
async function writeUntilClosed(side: Side, socket: net.Socket): Promise<number> {
  let confirmedBytes = 0;
  side.commit();
  try {
    for (const piece of piecesOf(side.plan)) {
      await written(socket, piece);
      confirmedBytes += piece.length;
    }
  } catch (error) {
    assert.ok(socket.destroyed, `a write to an open socket fails with ${error}`);
  }
  return confirmedBytes;
}

/** The peer reads nothing until the program has seen 'close'. */
function destroyingWhilePaused(choices: Choices, arrange: (socket: net.Socket) => void): Scenario {
  return {
    choices,
    async program(side) {
      const socket = await connect(side);
      const closed = side.watch('socket', socket, ['finish', 'timeout', 'error']);
      const confirmed = writeUntilClosed(side, socket);
      arrange(socket);
      await closed;
      side.tell('closed', await confirmed);
    },
    async peer(side) {
      const received = await readRemains(side, { after: 'closed' });
      const confirmedBytes = await side.hear<number>('closed');
      assert.ok(received.length >= confirmedBytes, `${received.length} of ${confirmedBytes} written bytes arrive`);
      assert.ok(received.equals(contentOf(side.plan).subarray(0, received.length)), 'a prefix arrives');
    },
  };
}

/** The program closes the socket in some way when all of its writes have completed. */
function closingAfterWrites(close: (socket: net.Socket) => void, { isPaused = false } = {}): Scenario {
  return {
    choices: isPaused ? fitsKernel : {},
    async program(side) {
      const socket = await connect(side);
      const closed = side.watch('socket', socket, ['finish', 'error']);
      await write(side, socket);
      await written(socket, '.');
      close(socket);
      await closed;
      side.note('bytesWritten', `${socket.bytesWritten} after close`);
      side.tell('closed');
      await side.hear('received');
      side.note('bytesWritten', `${socket.bytesWritten} after delivery`);
    },
    async peer(side) {
      const received = await readRemains(side, { after: isPaused ? 'closed' : '' });
      check(side, received, Buffer.concat([contentOf(side.plan), Buffer.from('.')]));
    },
  };
}

async function resetAfterData(side: Side): Promise<void> {
  const socket = await connect(side);
  await once(socket.resume(), 'data');
  await side.hear('written');
  socket.resetAndDestroy();
}

export const socketScenarios: Record<string, Scenario> = {
  'both send at once': { program: sendsAndReceives, peer: sendsAndReceives },
  'the program half-closes': { program: sendsFirst, peer: answersAfterEnd },
  'the peer half-closes': { program: answersAfterEnd, peer: sendsFirst },

  'the peer ends a socket that allows no half-close': {
    program: using(
      async (side, socket) => {
        await write(side, socket.resume());
        side.tell('written');
      },
      { allowHalfOpen: false },
    ),
    peer: using((side, socket) => Promise.all([receive(side, socket), side.hear('written').then(() => socket.end())])),
  },

  'the program writes while it connects': {
    choices: { transport: ['tcp', 'tls', 'unix'], programIs: ['client'] },
    async program(side) {
      const socket = dial(side, await side.hear('address')).resume();
      await Promise.all([watch(side, socket), sendAndCount(side, socket)]);
    },
    async peer(side) {
      const socket = await accept(side);
      await Promise.all([watch(side, socket), receive(side, socket).then(() => socket.end())]);
    },
  },

  'destroySoon() during writes': {
    async program(side) {
      const socket = await connect(side);
      const closed = side.watch('socket', socket, ['finish', 'error']);
      await write(side, socket);
      socket.destroySoon();
      await closed;
    },
    peer: async (side) => check(side, await readRemains(side)),
  },
  'destroySoon() with a paused peer': closingAfterWrites((socket) => socket.destroySoon(), { isPaused: true }),
  'destroy() after writes': closingAfterWrites((socket) => socket.destroy()),
  'destroy() with an error after writes': closingAfterWrites((socket) => socket.destroy(new Error('on purpose'))),
  'destroy() with a paused peer': closingAfterWrites((socket) => socket.destroy(), { isPaused: true }),
  'destroy() during writes to a paused peer': destroyingWhilePaused({}, (socket) => {
    setImmediate(() => socket.destroy());
  }),
  'a timeout during writes to a paused peer': destroyingWhilePaused({ sizeBytes: [maxSizeBytes] }, (socket) => {
    socket.setTimeout(timeoutMs, () => socket.destroy());
  }),

  'writes delay a timeout': {
    choices: { sizeBytes: [12], reading: ['fast'] },
    program: using(async (side, socket) => {
      let lastWriteMs = performance.now();
      // A busy machine can make the socket idle for long enough, but cannot make a timeout early.
      socket.resume().setTimeout(timeoutMs);
      socket.on('timeout', () => {
        if (performance.now() - lastWriteMs < timeoutMs / 2) {
          side.note('timeout', 'right after a write');
        }
      });
      for (const byte of contentOf(side.plan)) {
        await sleep(timeoutMs / 5);
        lastWriteMs = performance.now();
        socket.write(Buffer.of(byte));
      }
      await once(socket, 'timeout');
      socket.setTimeout(0).end();
    }),
    peer: receivesAndEnds,
  },

  'the peer resets after writes': {
    choices: { ...fitsKernel, transport: ['tcp'] },
    program: using(async (side, socket) => {
      await write(side, socket.resume());
      await written(socket, '.');
      side.tell('written');
    }),
    peer: resetAfterData,
  },

  'the peer resets during writes': {
    choices: { transport: ['tcp'], sizeBytes: [300_000, maxSizeBytes] },
    async program(side) {
      const socket = await connect(side);
      const closed = side.watch('socket', socket, ['finish', 'error']);
      side.commit();
      side.tell('written');
      await assert.rejects(pipeline(Readable.from(endless(side.plan)), socket));
      await closed;
    },
    peer: resetAfterData,
  },

  'the program resets after writes': {
    choices: { ...fitsKernel, transport: ['tcp'] },
    program: closingAfterWrites((socket) => socket.resetAndDestroy()).program,
    async peer(side) {
      const received = await readRemains(side);
      const sent = Buffer.concat([contentOf(side.plan), Buffer.from('.')]);
      assert.ok(received.equals(sent.subarray(0, received.length)), 'a prefix arrives');
    },
  },
};
