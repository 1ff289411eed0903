import { QuorateError } from '../errors/interface.ts';

/** Sizes in bytes. */
export const kibibyte = 1024;
export const mebibyte = 1024 * kibibyte;

/** Times in milliseconds. */
export const second = 1000;
export const minute = 60 * second;
export const hour = 60 * minute;
export const day = 24 * hour;

/** For hints. There is no unit for months. */
export const daysPerMonth = 30;

/** Larger units first. Values are shown in powers of 1024 only. */
const byteUnits: readonly (readonly [string, number])[] = [
  ['GiB', 1024 ** 3],
  ['MiB', mebibyte],
  ['KiB', kibibyte],
  ['GB', 1e9],
  ['MB', 1e6],
  ['kB', 1e3],
  ['B', 1],
];

const durationUnits: readonly (readonly [string, number])[] = [
  ['d', day],
  ['h', hour],
  ['m', minute],
  ['s', second],
  ['ms', 1],
];

/** As people write them, from the largest to the smallest. */
const durationWords: readonly (readonly [RegExp, number])[] = [
  [/^w(?:eeks?)?$/, 7 * day],
  [/^d(?:ays?)?$/, day],
  [/^h(?:ours?|rs?)?$/, hour],
  [/^m(?:in(?:ute)?s?)?$/, minute],
  [/^s(?:ec(?:ond)?s?)?$/, second],
  [/^(?:ms|milliseconds?)$/, 1],
];

/**
 * Parses `30s`, `1h30m`, `5 minutes` or `500ms` to milliseconds; undefined if it is invalid. Only 0 needs no unit.
 * @param origin what the duration is for, such as `--token-ttl`
 * @throws QuorateError INVALID_ARGUMENT for the unit `M`, which other programs use for months
 */
export function parseDurationMs(text: string, origin = 'a duration'): number | undefined {
  const trimmed = text.trim().toLowerCase();
  if (/^0+(?:\.0+)?$/.test(trimmed)) {
    return 0;
  }
  let totalMs = 0;
  let largest = 0;
  for (const part of trimmed.split(/(?<=[a-z])\s*(?=\d)/)) {
    const [, amount, word = ''] = /^(\d+(?:\.\d+)?)\s*([a-z]+)$/.exec(part) ?? [];
    const unit = durationWords.findIndex(([pattern], i) => i >= largest && pattern.test(word));
    const [, factor] = durationWords[unit] ?? [];
    if (factor === undefined) {
      return undefined;
    }
    totalMs += Number(amount) * factor;
    largest = unit + 1;
  }
  const [, unclear] = /([\d.]+)\s*M(?![A-Za-z])/.exec(text) ?? [];
  if (unclear !== undefined) {
    const message = `invalid value for ${origin}: ${JSON.stringify(text)} can mean minutes or months`;
    throw new QuorateError('INVALID_ARGUMENT', message, {
      hint: `Write ${unclear}m for minutes, or ${Math.round(Number(unclear) * daysPerMonth)}d for months.`,
    });
  }
  return Math.round(totalMs);
}

/** Parses `16MiB`, `1.5GB` or a plain number of bytes; undefined if it is invalid. */
export function parseBytes(text: string): number | undefined {
  const match = /^(\d+(?:\.\d+)?)\s*([A-Za-z]*)$/.exec(text.trim());
  if (match === null) {
    return undefined;
  }
  const amount = Number(match[1]);
  const unit = (match[2] ?? '').toLowerCase();
  const factor = unit === '' ? 1 : byteUnits.find(([name]) => name.toLowerCase() === unit)?.[1];
  return factor === undefined ? undefined : Math.round(amount * factor);
}

/** The shortest exact form: 16777216 is `16MiB`. */
export function formatBytes(bytes: number): string {
  return formatQuantity(
    bytes,
    byteUnits.filter(([name]) => name.endsWith('iB')),
    'B',
  );
}

/** The shortest exact form: 90000 is `90s`, 60000 is `1m`. */
export function formatDuration(ms: number): string {
  return formatQuantity(ms, durationUnits, 'ms');
}

function formatQuantity(amount: number, units: readonly (readonly [string, number])[], smallest: string): string {
  const unit = units.find(([, factor]) => amount >= factor && amount % factor === 0);
  return unit === undefined ? `${amount}${smallest}` : `${amount / unit[1]}${unit[0]}`;
}
