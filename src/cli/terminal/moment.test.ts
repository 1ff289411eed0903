import assert from 'node:assert/strict';
import process from 'node:process';
import { test } from 'node:test';
import { isoTime } from '../../runtime/interface.ts';
import { parseDate, parseMoment } from './moment.ts';

process.env['TZ'] = 'Europe/Berlin';
const nowMs = Date.parse('2027-01-31T12:00:00Z');
const read = (text: string): string => isoTime(parseMoment('to-time', text, nowMs));

test('a time is read as its writer means it: ISO 8601, local without a zone, or how long ago', () => {
  const moments = {
    '2026-06-20': '2026-06-19T22:00:00.000Z',
    '2026-06-20 00:00': '2026-06-19T22:00:00.000Z',
    '2026-01-31 14:05': '2026-01-31T13:05:00.000Z',
    '2026-01-31T14:05Z': '2026-01-31T14:05:00.000Z',
    '2026-01-31t14:05:09,25z': '2026-01-31T14:05:09.250Z',
    '2026-01-31 14:05:09.123456+05:30': '2026-01-31T08:35:09.123Z',
    '2026-01-31T14:05:00-08': '2026-01-31T22:05:00.000Z',
    '20260131T140500+0100': '2026-01-31T13:05:00.000Z',
    '2028-02-29': '2028-02-28T23:00:00.000Z',
    '2026-01-31T24:00Z': '2026-02-01T00:00:00.000Z',
    '2026-12-22 6:03': '2026-12-22T05:03:00.000Z',
    '2026-12-22 06:03 UTC': '2026-12-22T06:03:00.000Z',
    '2026-12-22 06:03:11 +0530': '2026-12-22T00:33:11.000Z',
    '2026-1-31': '2026-01-30T23:00:00.000Z',
    '2026/12/2 06:03': '2026-12-02T05:03:00.000Z',
    ' 6:03 ': '2027-01-31T05:03:00.000Z',
    'Yesterday 14:00': '2027-01-30T13:00:00.000Z',
    'today 14:00': '2027-01-31T13:00:00.000Z',
    '5 minutes ago': '2027-01-31T11:55:00.000Z',
    '1h30m': '2027-01-31T10:30:00.000Z',
    '10m': '2027-01-31T11:50:00.000Z',
    '1.5h ago': '2027-01-31T10:30:00.000Z',
  };
  for (const [text, moment] of Object.entries(moments)) {
    assert.equal(read(text), moment, text);
  }
});

test('a time that cannot be read for certain is refused with an example', () => {
  const texts = [
    ...[
      '12.11.2026 14:00',
      '11/12/2026',
      'Nov 12 14:00',
      '12 November 2026',
      '10',
      'shop 12',
      '',
      '1405',
      '2026',
      '06:03 UTC',
      'yesterday',
      'yesterday 14:00Z',
      'Monday 14:00',
      '6:3',
      '1767222000000',
    ],
    ...[
      '2026-02-30 10:00',
      '2026-02-29',
      '2026-13-01',
      '2026-00-10',
      '2026-01-31 25:00',
      '2026-01-31 24:30',
      '2026-01-31 10:60',
    ],
    ...[
      '2026-01',
      '2026-131',
      '2026131',
      '31-1-2026 10:00',
      '2026-01-31 10:00 CET',
      '2026-01-31 10:00 UTC+1',
      '2026-01-31Z',
      '2026-01-31T10:00+25:00',
      '2026-01-31 10:00 pm',
      '99999999d',
      '1969-01-01',
    ],
  ];
  for (const text of texts) {
    assert.throws(() => read(text), { code: 'INVALID_ARGUMENT', hint: /2026-01-31T14:05:00Z/ }, text);
  }
});

test('a time without its day is one of today, or refused', () => {
  assert.throws(() => read('14:05'), { message: /14:05 is still to come today/, hint: /"yesterday 14:05"/ });
  const start = (text: string) => parseDate('at', text, { nowMs, expected: 'future' });
  assert.equal(start('14:05'), Date.parse('2027-01-31T13:05:00Z'));
  assert.equal(start('tomorrow 2:00'), Date.parse('2027-02-01T01:00:00Z'));
  assert.throws(() => start('02:00'), { message: /02:00 is over today/, hint: /"tomorrow 02:00"/ });
});

test('a local time that clocks skipped or showed twice is refused with what it can mean', () => {
  assert.throws(() => read('2026-03-29 02:30'), {
    code: 'INVALID_ARGUMENT',
    message: /skipped/,
    hint: /2026-03-29T01:30:00.000Z/,
  });
  assert.throws(() => read('2026-10-25 02:30'), { hint: /2026-10-25T00:30:00.000Z or 2026-10-25T01:30:00.000Z/ });
  assert.equal(read('2026-10-25 03:00'), '2026-10-25T02:00:00.000Z');
  assert.equal(read('2026-10-25 02:30+01:00'), '2026-10-25T01:30:00.000Z');
});

test('6M ago is refused, because it can mean minutes or months', () => {
  assert.throws(() => parseMoment('to-time', '6M ago', 1e12), { message: /--to-time.*minutes or months/ });
});
