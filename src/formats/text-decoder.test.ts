import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { decodeText, ExactTextDecoder } from './text-decoder.ts';

const text = 'name,город\n"Müller 😀"\r\n,\u2028end';

function inPieces(bytes: Uint8Array, size: number): string {
  const decoder = new ExactTextDecoder();
  let result = '';
  for (let at = 0; at < bytes.length; at += size) {
    result += decoder.add(bytes.subarray(at, at + size));
  }
  return result + decoder.end();
}

test('text arrives exactly, however it is cut, and a byte order mark is no part of it', () => {
  const wide = Buffer.from(`\ufeff${text}`, 'utf16le');
  const encoded = {
    plain: Buffer.from(text),
    marked: Buffer.from(`\ufeff${text}`),
    'UTF-16LE': wide,
    'UTF-16BE': Buffer.from(wide).swap16(),
  };
  for (const [name, bytes] of Object.entries(encoded)) {
    for (let size = 1; size <= bytes.length; size++) {
      assert.equal(inPieces(bytes, size), text, `${name} in pieces of ${size}`);
    }
  }
  assert.equal(decodeText(Buffer.alloc(0)), '');
  assert.equal(decodeText(Buffer.from('a')), 'a');
});

test('bytes that are not UTF-8 are refused with their line', () => {
  const latin = Buffer.concat([Buffer.from('one\ntwo ü\n'), Buffer.from('M\u00fcller\n', 'latin1')]);
  for (const size of [1, 4, 100]) {
    assert.throws(() => inPieces(latin, size), {
      code: 'INVALID_ARGUMENT',
      message: 'line 3, byte 2: 0xfc is not valid UTF-8',
      hint: /iconv -f WINDOWS-1252 .*"ü"\) or iconv -f MACINTOSH .*"¸"\)$/,
    });
  }
  assert.throws(() => decodeText(Buffer.from('a\nb', 'utf16le')), { message: /^line 1, byte 2: .*NUL/ });
  assert.throws(() => decodeText(Buffer.from('name\rM\x9fller\r', 'latin1')), {
    message: 'line 2, byte 2: 0x9f is not valid UTF-8',
    hint: /-f WINDOWS-1252 .*"Ÿ"\) or iconv -f MACINTOSH .*"ü"\)$/,
  });
  // WINDOWS-1252 has no 0x8f.
  assert.throws(() => decodeText(Buffer.from('la cr\x8fme\n', 'latin1')), {
    hint: /with: iconv -f MACINTOSH .*"è"\)$/,
  });
  assert.throws(() => decodeText(gzipSync('SELECT 1;')), { message: 'the input is compressed with gzip, not text' });
  assert.throws(() => decodeText(Buffer.from([0x61, 0xc3])), { message: /^line 1, byte 2: 0xc3/ });
});
