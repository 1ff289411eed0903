import process from 'node:process';
import { QuorateError } from '../errors/interface.ts';

/** Lets only a limited number of actions run at the same time; others wait in order. */
export class Slots {
  readonly limit: number;
  readonly #waiting: (() => void)[] = [];
  #taken = 0;

  constructor(limit: number) {
    this.limit = limit;
  }

  /** How many are taken. */
  get size(): number {
    return this.#taken;
  }

  /** How many wait for one. */
  get waiting(): number {
    return this.#waiting.length;
  }

  /** Whether the next one must wait. */
  get isFull(): boolean {
    return this.#taken >= this.limit;
  }

  /** Resolves when there is a free slot, which is taken until the result is disposed of. @throws the reason of `signal` */
  async acquire(signal?: AbortSignal): Promise<Disposable> {
    signal?.throwIfAborted();
    const free = this.tryAcquire();
    if (free !== undefined) {
      return free;
    }
    await this.#next(signal);
    return { [Symbol.dispose]: () => this.#release() };
  }

  /** Takes a slot if one is free. */
  tryAcquire(): Disposable | undefined {
    if (this.isFull) {
      return undefined;
    }
    this.#taken += 1;
    return { [Symbol.dispose]: () => this.#release() };
  }

  #next(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const begin = () => {
        signal?.removeEventListener('abort', leave);
        resolve();
      };
      const leave = () => {
        this.#waiting.splice(this.#waiting.indexOf(begin), 1);
        reject(signal?.reason);
      };
      this.#waiting.push(begin);
      signal?.addEventListener('abort', leave, { once: true });
    });
  }

  /** The slot goes to the one that has waited for the longest time. */
  #release(): void {
    const next = this.#waiting.shift();
    if (next === undefined) {
      this.#taken -= 1;
    } else {
      next();
    }
  }
}

/** A first-in-first-out queue with a named limit. A full queue rejects new items. */
export class BoundedQueue<T> {
  readonly #name: string;
  readonly #limit: number;
  #items: T[] = [];
  #head = 0;

  constructor(name: string, limit: number) {
    this.#name = name;
    this.#limit = limit;
  }

  get size(): number {
    return this.#items.length - this.#head;
  }

  /** The item that `shift` would return. */
  get first(): T | undefined {
    return this.#items[this.#head];
  }

  /** @throws QuorateError OVERLOADED if the queue is full */
  push(item: T): void {
    if (this.size >= this.#limit) {
      throw new QuorateError('OVERLOADED', `${this.#name} is full (${this.#limit} entries)`, {
        hint: 'Send fewer requests at once, or raise the limit.',
        details: { limit: this.#limit },
      });
    }
    this.#items.push(item);
  }

  shift(): T | undefined {
    if (this.#head === this.#items.length) {
      return undefined;
    }
    const item = this.#items[this.#head];
    this.#items[this.#head] = undefined as T;
    this.#head += 1;
    if (this.#head > 1024 && this.#head * 2 > this.#items.length) {
      this.#items = this.#items.slice(this.#head);
      this.#head = 0;
    }
    return item;
  }

  /** Removes and returns all items, oldest first. */
  drain(): T[] {
    const items = this.#items.slice(this.#head);
    this.#items = [];
    this.#head = 0;
    return items;
  }
}

/** So many messages are sent at once. With 64, the receiver waits for the last one, and half as many requests are answered. */
const maxMessages = 8;

/** Collects messages of one event loop turn: writing to a socket costs more than making a message. */
export class MessageBatch<Message> {
  readonly #send: (messages: readonly Message[]) => void;
  #messages: Message[] = [];

  constructor(send: (messages: readonly Message[]) => void) {
    this.#send = send;
  }

  /** The message is sent when all microtasks have run, or earlier. */
  add(message: Message): void {
    this.#messages.push(message);
    if (this.#messages.length === 1) {
      process.nextTick(() => this.flush());
    } else if (this.#messages.length === maxMessages) {
      this.flush();
    }
  }

  flush(): void {
    if (this.#messages.length > 0) {
      const messages = this.#messages;
      this.#messages = [];
      this.#send(messages);
    }
  }
}

/** Factor by which users who have little may exceed a limit that others have reached. */
export const hardFactor = 2;

/**
 * Whether a user gets no more of something that all users share. When the limit is reached, users who have less than half as much
 * as the one with the most still get some.
 * @param total of all users
 */
export function exceedsShare(user: string, usage: ReadonlyMap<string, number>, total: number, limit: number): boolean {
  if (total < limit || total >= limit * hardFactor) {
    return total >= limit;
  }
  const most = [...usage.values()].reduce((one, other) => Math.max(one, other), 0);
  return (usage.get(user) ?? 0) * 2 >= most;
}

/** How often each user is in a list. */
export function countUsers(users: readonly string[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const user of users) {
    counts.set(user, (counts.get(user) ?? 0) + 1);
  }
  return counts;
}

/** Like `Promise.all` over `items.map`, with at most `limit` calls running at a time. After a failure, no further ones start. */
export async function mapConcurrently<Item, Result>(
  items: readonly Item[],
  limit: number,
  run: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  let next = 0;
  const work = async () => {
    try {
      for (let index = next++; index < items.length; index = next++) {
        results[index] = await run(items[index] as Item);
      }
    } finally {
      next = items.length;
    }
  };
  await Promise.all(Array.from({ length: Math.min(limit, items.length) }, work));
  return results;
}
