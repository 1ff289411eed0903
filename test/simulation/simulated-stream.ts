import type { FrameChannel, FrameListener } from '../../src/database/interface.ts';
import { QuorateError, type SerializedError } from '../../src/errors/interface.ts';
import type { ChannelListener, MessageChannel } from '../../src/replication/interface.ts';
import type { Chance } from './chance.ts';
import type { Owner, SimulatedTime } from './simulated-time.ts';

export interface Codec<T> {
  encode(message: T): { finish(): Uint8Array };
  decode(bytes: Uint8Array): T;
}

type Item = { readonly bytes: Uint8Array } | { readonly end: SerializedError | undefined };

/** What a direction of a stream runs over: how slow it is may change at any time. */
export interface Wire {
  readonly time: SimulatedTime;
  readonly chance: Chance;
  /** Highest delay of one message, in milliseconds. */
  readonly maxDelayMs: number;
  /** Bytes under way at which the sender is told to wait. */
  readonly windowBytes: number;
}

interface Ends<T> {
  readonly sender: Owner;
  readonly receiver: Owner;
  readonly codec: Codec<T>;
  readonly listener: () => Pick<ChannelListener<T>, 'onMessage' | 'onEnd'>;
  readonly onDrain: () => void;
}

/** One direction of a stream. Messages are encoded, keep their order, and wait while the receiver does not read. */
class Pipe<T> {
  readonly #wire: Wire;
  readonly #ends: Ends<T>;
  readonly #arrived: Item[] = [];
  /** Each event takes the oldest item, because the events themselves change their order when a pause ends early. */
  readonly #underWay: Item[] = [];
  #lastAtMs = 0;
  #bytesUnderWay = 0;
  #isFull = false;
  #reading = true;
  #closed = false;

  constructor(wire: Wire, ends: Ends<T>) {
    this.#wire = wire;
    this.#ends = ends;
  }

  send(message: T): boolean {
    const bytes = this.#ends.codec.encode(message).finish();
    this.#bytesUnderWay += bytes.length;
    const hasRoom = this.#bytesUnderWay <= this.#wire.windowBytes;
    // As in a stream of Node.js, a sender that was told to wait gets its drain event, whatever it sends meanwhile.
    this.#isFull ||= !hasRoom;
    this.#carry({ bytes });
    return hasRoom;
  }

  end(error: QuorateError | undefined): void {
    this.#carry({ end: error?.serialize() });
  }

  /** Nothing arrives for a while; what was sent stays in order. */
  stall(durationMs: number): void {
    this.#lastAtMs = Math.max(this.#lastAtMs, this.#wire.time.nowMs + durationMs);
  }

  read(on: boolean): void {
    this.#reading = on;
    while (this.#reading && this.#arrived.length > 0) {
      this.#deliver(this.#arrived.shift() as Item);
    }
  }

  /** Loses what is under way and tells the receiver after `delayMs`. */
  cut(delayMs: number, error: QuorateError | undefined): void {
    if (!this.#closed) {
      const { time } = this.#wire;
      this.#closed = true;
      time.after(delayMs, this.#ends.receiver, () => this.#ends.listener().onEnd(error));
    }
  }

  get isClosed(): boolean {
    return this.#closed;
  }

  /** The receiver wants nothing more. */
  close(): void {
    this.#closed = true;
  }

  #carry(item: Item): void {
    const { time, chance, maxDelayMs } = this.#wire;
    this.#lastAtMs = Math.max(this.#lastAtMs, time.nowMs + chance.between(0.05, maxDelayMs));
    this.#underWay.push(item);
    time.after(this.#lastAtMs - time.nowMs, this.#ends.receiver, () => {
      this.#arrived.push(this.#underWay.shift() as Item);
      this.read(this.#reading);
    });
  }

  #deliver(item: Item): void {
    if (this.#closed) {
      return;
    }
    if ('end' in item) {
      this.#closed = true;
      this.#ends.listener().onEnd(item.end === undefined ? undefined : QuorateError.deserialize(item.end));
      return;
    }
    this.#taken(item.bytes.length);
    this.#ends.listener().onMessage(this.#ends.codec.decode(item.bytes));
  }

  #taken(sizeBytes: number): void {
    const { time, chance, maxDelayMs, windowBytes } = this.#wire;
    this.#bytesUnderWay -= sizeBytes;
    if (this.#isFull && this.#bytesUnderWay <= windowBytes / 2) {
      this.#isFull = false;
      time.after(chance.between(0.05, maxDelayMs), this.#ends.sender, () => {
        if (!this.#closed) {
          this.#ends.onDrain();
        }
      });
    }
  }
}

/** The two processes that a stream connects, and what they do with what arrives. */
export interface StreamEnds<Up, Down> {
  readonly replica: Owner;
  readonly upstream: Owner;
  readonly codecs: { readonly up: Codec<Up>; readonly down: Codec<Down> };
  readonly replicaListener: ChannelListener<Down>;
  /** Called when the stream has reached the upstream. @throws QuorateError when it is refused */
  readonly accept: (peer: MessageChannel<Down>) => ChannelListener<Up>;
}

const refusesAll: ChannelListener<unknown> = { onMessage: () => {}, onDrain: () => {}, onEnd: () => {} };

/** One stream over the simulated network. */
export class SimulatedStream<Up, Down> implements MessageChannel<Up> {
  readonly #ends: StreamEnds<Up, Down>;
  readonly #up: Pipe<Up>;
  readonly #down: Pipe<Down>;
  #upstreamListener: ChannelListener<Up> = refusesAll;
  #broken = false;

  constructor(wire: Wire, ends: StreamEnds<Up, Down>) {
    this.#ends = ends;
    this.#up = new Pipe(wire, {
      sender: ends.replica,
      receiver: ends.upstream,
      codec: ends.codecs.up,
      listener: () => this.#upstreamListener,
      onDrain: () => ends.replicaListener.onDrain(),
    });
    this.#down = new Pipe(wire, {
      sender: ends.upstream,
      receiver: ends.replica,
      codec: ends.codecs.down,
      listener: () => ends.replicaListener,
      onDrain: () => this.#upstreamListener.onDrain(),
    });
  }

  get upstream(): Owner {
    return this.#ends.upstream;
  }

  get replica(): Owner {
    return this.#ends.replica;
  }

  /** Whether one side has ended it. */
  get isOver(): boolean {
    return this.#up.isClosed || this.#down.isClosed;
  }

  /** The stream reaches the upstream. */
  arrive(): void {
    if (this.#broken) {
      return;
    }
    const peer: MessageChannel<Down> = {
      send: (message) => this.#down.send(message),
      end: (error) => this.#endByUpstream(error),
    };
    try {
      this.#upstreamListener = this.#ends.accept(peer);
    } catch (error) {
      this.#endByUpstream(error as QuorateError);
    }
  }

  send(message: Up): boolean {
    return this.#broken || this.#up.send(message);
  }

  pause(): void {
    this.#down.read(false);
  }

  resume(): void {
    this.#down.read(true);
  }

  end(_error?: QuorateError): void {
    this.#down.close();
    this.#up.end(undefined);
  }

  #endByUpstream(error: QuorateError | undefined): void {
    this.#up.close();
    this.#down.end(error);
  }

  /** Nothing passes in one direction for a while. */
  stall(direction: 'up' | 'down', durationMs: number): void {
    (direction === 'up' ? this.#up : this.#down).stall(durationMs);
  }

  /** Breaks the connection; each side learns of it in its own time. */
  break(replicaLearnsAfterMs: number, upstreamLearnsAfterMs: number): void {
    this.#broken = true;
    this.#down.cut(replicaLearnsAfterMs, new QuorateError('UNAVAILABLE', 'the connection broke'));
    this.#up.cut(upstreamLearnsAfterMs, undefined);
  }
}

const plainFrames: Codec<Uint8Array> = { encode: (frame) => ({ finish: () => frame }), decode: (frame) => frame };

/** What a direct connection connects: a replica, and the writer of its upstream in that one's process. */
export interface DirectEnds extends Pick<StreamEnds<unknown, unknown>, 'replica' | 'upstream'> {
  readonly writer: Owner;
  readonly replicaListener: FrameListener;
  readonly accept: (channel: FrameChannel) => FrameListener;
}

/** One direct connection over the simulated network. It breaks apart from the stream between the two nodes. */
export class SimulatedFrames {
  readonly #ends: DirectEnds;
  readonly #up: Pipe<Uint8Array>;
  readonly #down: Pipe<Uint8Array>;
  /** The end of the replica. */
  readonly channel: FrameChannel;

  constructor(wire: Wire, ends: DirectEnds) {
    this.#ends = ends;
    const { replica, writer } = ends;
    let accepted: FrameListener = { onFrame: () => {}, onEnd: () => {} };
    const pipe = (sender: Owner, receiver: Owner, listener: () => FrameListener, own: () => FrameChannel) =>
      new Pipe<Uint8Array>(wire, {
        sender,
        receiver,
        codec: plainFrames,
        onDrain: () => {},
        listener: () => ({ onMessage: (frame) => take(frame, listener(), own()), onEnd: () => listener().onEnd() }),
      });
    const upstream = channelOver(() => [this.#down, this.#up]);
    this.channel = channelOver(() => [this.#up, this.#down]);
    this.#up = pipe(
      replica,
      writer,
      () => accepted,
      () => upstream,
    );
    this.#down = pipe(
      writer,
      replica,
      () => ends.replicaListener,
      () => this.channel,
    );
    wire.time.after(0, writer, () => {
      accepted = ends.accept(upstream);
    });
  }

  get upstream(): Owner {
    return this.#ends.upstream;
  }

  get replica(): Owner {
    return this.#ends.replica;
  }

  get isOver(): boolean {
    return this.#up.isClosed || this.#down.isClosed;
  }

  stall(direction: 'up' | 'down', durationMs: number): void {
    (direction === 'up' ? this.#up : this.#down).stall(durationMs);
  }

  break(replicaLearnsAfterMs: number, upstreamLearnsAfterMs: number): void {
    this.#down.cut(replicaLearnsAfterMs, undefined);
    this.#up.cut(upstreamLearnsAfterMs, undefined);
  }
}

/** A frame that is refused ends the connection, as with sockets. */
function take(frame: Uint8Array, listener: FrameListener, channel: FrameChannel): void {
  try {
    listener.onFrame(frame);
  } catch {
    channel.end();
  }
}

function channelOver(pipes: () => readonly [out: Pipe<Uint8Array>, back: Pipe<Uint8Array>]): FrameChannel {
  return {
    send: (frame) => void pipes()[0].send(Uint8Array.from(frame)),
    end: () => {
      const [out, back] = pipes();
      out.end(undefined);
      back.cut(0, undefined);
    },
  };
}
