import type { Runtime } from './types.ts';

/** Digits of the time in base 36; they last beyond the year 5000. */
const timeDigits = 9;
const randomBytes = 12;

/**
 * Returns a unique text that sorts by the time of its creation, like a UUID of version 7. An index of such texts grows at its end, whereas
 * each random one changes another page.
 */
export function newOrderedId({ clock, random }: Pick<Runtime, 'clock' | 'random'>): string {
  const time = Math.floor(clock.nowMs()).toString(36).padStart(timeDigits, '0');
  return time + Buffer.from(random.bytes(randomBytes)).toString('base64url');
}
