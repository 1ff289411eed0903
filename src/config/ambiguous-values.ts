import type { NamedOption } from './option.ts';
import { daysPerMonth } from './units.ts';

/** A spelling that has a meaning here, and another one in other programs or countries. */
interface Ambiguity {
  /** Such as "minutes, not months". */
  readonly meaning: string;
  /** How to write either meaning. */
  readonly remedy: string;
}

const onlyMinutes = /^(\d+(?:\.\d+)?)\s*m$/;
const bitUnit = /^(\d+(?:\.\d+)?)\s*([KMG]i?)b$/;
/** Nobody means a thousandth of the smallest unit. */
const groupedDigits = /^([1-9]\d{0,2})\.(\d{3})\s*(b|ms|milliseconds?)?$/i;

/**
 * The warning for a valid value that is easily meant otherwise; undefined for all others.
 * @param origin where it came from, such as `--port`
 */
export function ambiguityWarning(option: NamedOption, raw: unknown, origin: string): string | undefined {
  const text = String(raw).trim();
  const ambiguity = ambiguityOf(option, text);
  if (ambiguity === undefined) {
    return undefined;
  }
  return `${origin}: ${JSON.stringify(raw)} means ${ambiguity.meaning}. ${ambiguity.remedy}`;
}

function ambiguityOf(option: NamedOption, text: string): Ambiguity | undefined {
  const { type, placeholder } = option.declaration;
  if (type === 'bytes') {
    return bitsOrBytes(text) ?? fractionOrThousands(text);
  }
  // Schedules and points in time can contain a duration.
  if (type === 'duration' || placeholder === 'SCHEDULE' || placeholder === 'TIME') {
    return (isRetention(option) ? minutesOrMonths(text) : undefined) ?? fractionOrThousands(text);
  }
  return undefined;
}

function isRetention({ declaration }: NamedOption): boolean {
  return declaration.type === 'duration' && declaration.isRetention === true;
}

/** For a retention, months are more likely than minutes, even with a small `m`. */
function minutesOrMonths(text: string): Ambiguity | undefined {
  const [, amount] = onlyMinutes.exec(text) ?? [];
  if (amount === undefined) {
    return undefined;
  }
  const days = Math.round(Number(amount) * daysPerMonth);
  return { meaning: 'minutes, not months', remedy: `Write ${amount}min for minutes, or ${days}d for months.` };
}

function bitsOrBytes(text: string): Ambiguity | undefined {
  const [, amount, prefix] = bitUnit.exec(text) ?? [];
  return amount === undefined ? undefined : { meaning: 'bytes, not bits', remedy: `Write ${amount}${prefix}B.` };
}

function fractionOrThousands(text: string): Ambiguity | undefined {
  const [, whole, fraction, unit = ''] = groupedDigits.exec(text) ?? [];
  if (whole === undefined) {
    return undefined;
  }
  const rounded = Math.round(Number(`${whole}.${fraction}`));
  return {
    meaning: `${rounded}${unit}, because the dot is a decimal point`,
    remedy: `Write ${rounded}${unit} or ${whole}${fraction}${unit}.`,
  };
}
