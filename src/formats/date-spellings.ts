/**
 * Turns the dates of a file into those that SQLite's functions read (https://www.sqlite.org/lang_datefunc.html#time_values).
 *
 * `Date.parse` guesses, and differently in each browser. `Temporal` reads only ISO 8601, and not all browsers have it.
 */

/** Which number comes first in a date such as 01/02/2026. */
export type DateOrder = 'day first' | 'month first';

/** A date as SQLite reads it, or what keeps a text from being one. */
export type DateReading = { readonly iso: string } | { readonly flaw: 'order' | 'century' | 'spelling' };

interface DateParts {
  readonly year?: string;
  readonly month?: string;
  readonly monthName?: string;
  readonly day?: string;
  /** The day and the month, in an unknown order. */
  readonly first?: string;
  readonly second?: string;
  readonly separator?: string;
  readonly timeMark?: string;
  readonly time?: string;
}

const weekday = String.raw`(?:(?:mon|tues?|wed(?:nes)?|thu(?:rs)?|fri|sat(?:ur)?|sun)(?:day)?,?\s+)?`;
const dayOfMonth = String.raw`(?<day>\d\d?)(?:st|nd|rd|th|\.)?`;
const monthName = String.raw`(?<monthName>[a-z]{3,9})\.?`;
const shortOrLongYear = String.raw`(?<year>\d\d|\d{4})`;

const datePatterns = [
  String.raw`(?<year>\d{4})(?<separator>[-/.]) ?(?<month>\d\d?)\k<separator> ?(?<day>\d\d?)\.?`,
  String.raw`(?<year>\d{4})年(?<month>\d\d?)月(?<day>\d\d?)日`,
  String.raw`(?<first>\d\d?)(?<separator>[-/.]) ?(?<second>\d\d?)\k<separator> ?${shortOrLongYear}`,
  String.raw`${dayOfMonth}[-/\s]?${monthName},?[-/\s]?${shortOrLongYear}`,
  String.raw`${monthName}[-/\s]${dayOfMonth},?[-/\s]${shortOrLongYear}`,
].map((date) => new RegExp(String.raw`^${weekday}${date}(?:(?<timeMark>T|,?\s+(?:at\s+)?)(?<time>\d.*))?$`, 'i'));

/** Of the names of zones, only UTC and GMT are accepted: CST and IST have several meanings. */
const timePattern =
  /^(\d\d?)(:[0-5]\d)(:[0-5]\d(?:[.,]\d+)?)?\s*(?:([ap])\.?m\.?)?\s*(z|utc|gmt)?(?:([+-](?:0\d|1[0-4])):?([0-5]\d)?(?: [a-z]{3,5})?)?$/i;

/** What SQLite reads as it is, if the day exists. */
const sqliteTime = String.raw`(?:(?:[01]\d|2[0-3]):[0-5]\d(?::[0-5]\d(?:\.\d+)?)?|24:00(?::00)?) ?(?:[Zz]|[+-](?:0\d|1[0-4]):[0-5]\d)?`;
const sqlitePattern = new RegExp(String.raw`^(?:\d{4}-\d\d-\d\d(?:[ T]${sqliteTime})?|${sqliteTime})$`);

const monthNames = 'january february march april may june july august september october november december'.split(' ');

/** The first day of the year 1. */
const firstJulianDay = 1_721_425.5;

/** Whether a declared type is one for dates. */
export function isDateType(type: string): boolean {
  return /^(?:DATE|(?:SMALL)?DATETIME\w*|TIMESTAMP\w*)\b/i.test(type);
}

/** Reads a text without surrounding spaces. @param orderFor the order of the column's other dates with this separator */
export function readDate(text: string, orderFor: (separator: string) => DateOrder | undefined): DateReading {
  const parts = partsOf(text);
  if (parts === undefined) {
    return sqlitePattern.test(text) ? { iso: text } : { flaw: 'spelling' };
  }
  const { year = '', first, second, separator = '' } = parts;
  if (year.length < 4) {
    return { flaw: 'century' };
  }
  const order = first === undefined ? undefined : (ownOrder(parts) ?? orderFor(separator));
  if (order === undefined && first !== undefined && Number(first) !== Number(second)) {
    return { flaw: 'order' };
  }
  const inOrder = order === 'day first' ? [first, second] : [second, first];
  const month = Number(parts.month ?? monthOf(parts.monthName) ?? inOrder[1]);
  const day = Number(parts.day ?? inOrder[0]);
  if (!(day >= 1 && day <= daysIn(Number(year), month))) {
    return { flaw: 'spelling' };
  }
  const date = `${year}-${twoDigits(month)}-${twoDigits(day)}`;
  return sqlitePattern.test(text) ? { iso: text } : withTime(date, parts);
}

function withTime(date: string, { time, timeMark = '' }: DateParts): DateReading {
  if (time === undefined) {
    return { iso: date };
  }
  // A T is kept, because the column's other values probably have it, and dates are compared as texts.
  const iso = `${date}${timeMark.toUpperCase() === 'T' ? 'T' : ' '}${isoTime(time)}`;
  return sqlitePattern.test(iso) ? { iso } : { flaw: 'spelling' };
}

/** The order that a date such as 23/11/2026 proves; undefined for all other texts. */
export function provenOrder(text: string): { readonly separator: string; readonly order: DateOrder } | undefined {
  const parts = partsOf(text);
  const order = parts && ownOrder(parts);
  const isProof = order !== undefined && 'iso' in readDate(text, () => undefined);
  return isProof ? { separator: parts?.separator ?? '', order } : undefined;
}

/**
 * Whether a number is a time that applications store: 0, a Julian day or a Unix time. Small numbers are the serial numbers of
 * spreadsheets, which count from 1900 or 1904. Digits such as 20261123 are a date that SQLite would take for a Unix time in 1970.
 */
export function isTimeNumber(text: string): boolean {
  const number = Number(text);
  const isDigitsOfDate =
    /^(?:(?:19|20)\d\d(?:0\d|1[0-2])[0-3]\d(?:[0-2]\d(?:[0-5]\d){1,2})?|[0-3]?\d[0-3]\d(?:19|20)\d\d)$/.test(text);
  return (number <= 0 || number >= firstJulianDay) && !isDigitsOfDate;
}

function partsOf(text: string): DateParts | undefined {
  for (const pattern of datePatterns) {
    const parts = pattern.exec(text)?.groups;
    if (parts !== undefined) {
      return parts;
    }
  }
  return undefined;
}

function ownOrder({ first, second }: DateParts): DateOrder | undefined {
  if (Number(first) > 12) {
    return 'day first';
  }
  return Number(second) > 12 ? 'month first' : undefined;
}

/** From 1 to 12; 0 for an unknown name. */
function monthOf(name: string | undefined): number | undefined {
  return name === undefined ? undefined : monthNames.findIndex((one) => one.startsWith(name.toLowerCase())) + 1;
}

/** 0 for a month that does not exist. */
function daysIn(year: number, month: number): number {
  const isLeapYear = year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
  return [31, isLeapYear ? 29 : 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month - 1] ?? 0;
}

/** Empty if the text is no time. */
function isoTime(text: string): string {
  const [, hours, minutes, seconds = ':00', half, utc, zoneHours, zoneMinutes = '00'] = timePattern.exec(text) ?? [];
  if (hours === undefined || (half !== undefined && Number(hours) > 12)) {
    return '';
  }
  const hour = half === undefined ? Number(hours) : (Number(hours) % 12) + (/p/i.test(half) ? 12 : 0);
  const withoutOffset = utc === undefined ? '' : 'Z';
  const zone = zoneHours === undefined ? withoutOffset : `${zoneHours}:${zoneMinutes}`;
  return `${twoDigits(hour)}${minutes}${seconds.replace(',', '.')}${zone}`;
}

function twoDigits(number: number): string {
  return String(number).padStart(2, '0');
}
