import { parseDurationMs } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { isoTime } from '../../runtime/interface.ts';

/** ISO 8601 with or without separators, and with a space or `T` before the time. */
const isoPattern =
  /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d):?(\d\d)(?::?(\d\d(?:[.,]\d+)?))?(?:(Z)|([+-](?:0\d|1[0-4])):?([0-5]\d)?)?)?$/i;

const minuteMs = 60_000;
const dayMs = 86_400_000;

/** A date with separators, its year first. */
const datePattern = /^(\d{4})([-/.])(\d\d?)\2(\d\d?)$/;

/** A day, if there is one, and a time with a colon. */
const timePattern = /^(?:(\S+)(?:T|\s+))?(\d\d?)(:.+)$/i;

/** Days that a time can follow, counted from today, which need not be named. */
const namedDays: ReadonlyMap<string, number> = new Map([
  ['', 0],
  ['yesterday', -1],
  ['today', 0],
  ['tomorrow', 1],
]);

/** The current time, and on which side of it the parsed one must be if its day is not named. */
export interface Now {
  readonly nowMs: number;
  readonly expected: 'past' | 'future';
}

/**
 * Parses a point in time: a date, in the time zone of this machine unless it names one, a time of today, or how long ago it was.
 * @returns milliseconds since 1970
 * @throws QuorateError INVALID_ARGUMENT
 */
export function parseMoment(flag: string, text: string, nowMs: number): number {
  const agoMs = parseDurationMs(text.replace(/\s+ago\s*$/i, ''), `--${flag}`);
  const atMs = agoMs === undefined ? parseDate(flag, text, { nowMs, expected: 'past' }) : Math.floor(nowMs - agoMs);
  if (atMs === undefined || atMs < 0) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid time for --${flag}: ${JSON.stringify(text)}`, {
      hint: 'Use a time such as 2026-01-31T14:05:00Z or "2026-01-31 14:05" (local time), "yesterday 14:05", or how long ago it was: 10m.',
    });
  }
  return atMs;
}

/**
 * Parses a date as `parseMoment` does; undefined if there is no such date.
 * @throws QuorateError INVALID_ARGUMENT if clocks have skipped this local time or shown it twice, or if it needs a day
 */
export function parseDate(flag: string, text: string, now: Now): number | undefined {
  const typed = withIsoZone(text);
  const [, day = '', hour = '', rest = ''] = timePattern.exec(typed) ?? [];
  if (hour === '') {
    return parseIso(flag, isoDay(typed));
  }
  const time = `T${hour.padStart(2, '0')}${rest}`;
  const daysFromNow = namedDays.get(day.toLowerCase());
  if (daysFromNow === undefined) {
    return parseIso(flag, isoDay(day) + time);
  }
  // Today may be another day in another time zone.
  const hasZone = /[^:\d.,]/.test(rest);
  const atMs = hasZone ? undefined : parseIso(flag, localDay(now.nowMs, daysFromNow) + time);
  if (day === '' && atMs !== undefined) {
    requireSide(flag, typed, atMs, now);
  }
  return atMs;
}

/** Refuses a time without a day if it is probably not one of today. */
function requireSide(flag: string, text: string, atMs: number, { nowMs, expected }: Now): void {
  const side = atMs <= nowMs ? 'past' : 'future';
  if (side !== expected) {
    const [problem, day] = side === 'past' ? ['is over', 'tomorrow'] : ['is still to come', 'yesterday'];
    throw new QuorateError('INVALID_ARGUMENT', `invalid time for --${flag}: ${text} ${problem} today`, {
      hint: `Name the day, such as "${day} ${text}".`,
    });
  }
}

/** `06:03 UTC` and `06:03 +0100` are written as `06:03Z` and `06:03+0100`. */
function withIsoZone(text: string): string {
  return text
    .trim()
    .replace(/\s*(?:UTC|GMT|Z)$/i, 'Z')
    .replace(/\s+(?=[+-]\d\d(?::?\d\d)?$)/, '');
}

function isoDay(text: string): string {
  return text.replace(datePattern, (_, year, _separator, month, day) =>
    [year, month.padStart(2, '0'), day.padStart(2, '0')].join('-'),
  );
}

function localDay(nowMs: number, daysFromNow: number): string {
  const now = new Date(nowMs);
  return isoTime(Date.UTC(now.getFullYear(), now.getMonth(), now.getDate() + daysFromNow)).slice(0, 10);
}

function parseIso(flag: string, text: string): number | undefined {
  const [, year, month, date, hour = '00', minute = '00', second = '00', utc, zoneHour, zoneMinute = '00'] =
    isoPattern.exec(text) ?? [];
  const day = `${year}-${month}-${date}`;
  const shown = `${day}T${hour}:${minute}:${second.replace(',', '.')}`;
  const zone = zoneHour === undefined ? 'Z' : `${zoneHour}:${zoneMinute}`;
  const atMs = Date.parse(`${shown}${zone}`);
  // `Date` reads 30 February as 2 March.
  if (Number.isNaN(atMs) || !isoTime(Date.parse(day)).startsWith(day)) {
    return undefined;
  }
  return (utc ?? zoneHour) === undefined ? localTime(flag, text, atMs) : atMs;
}

/** The moment at which the clocks of this machine show a time, which is given as if it were UTC. */
function localTime(flag: string, text: string, shownMs: number): number {
  const offsetAt = (atMs: number) => new Date(atMs).getTimezoneOffset() * minuteMs;
  const offsets = new Set([shownMs - dayMs, shownMs + dayMs].map(offsetAt));
  const possible = [...offsets].map((offsetMs) => shownMs + offsetMs);
  const moments = possible.filter((atMs) => atMs - offsetAt(atMs) === shownMs);
  const [moment] = moments;
  if (moment === undefined || moments.length > 1) {
    const problem = moment === undefined ? 'skipped this time' : 'showed this time twice';
    throw new QuorateError('INVALID_ARGUMENT', `invalid time for --${flag}: local clocks ${problem}: ${text}`, {
      hint: `Use a time with its zone: ${possible.map(isoTime).join(' or ')}.`,
    });
  }
  return moment;
}
