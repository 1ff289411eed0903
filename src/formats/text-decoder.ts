import { QuorateError } from '../errors/interface.ts';

const newline = 0x0a;
const carriageReturn = 0x0d;

/** Files that are no text, by their first bytes, with what to do. */
const binaryFiles: readonly (readonly [start: string, name: string, hint: string])[] = [
  ['\x1f\x8b', 'compressed with gzip', 'Decompress it first, such as with: gunzip -c FILE | …'],
  ['PK\x03\x04', 'a ZIP file or a spreadsheet', 'Save a spreadsheet as "CSV UTF-8".'],
  ['\xd0\xcf\x11\xe0', 'a spreadsheet of Excel', 'Save it as "CSV UTF-8".'],
  ['PGDMP', 'a binary dump of PostgreSQL', 'Copy the database to a SQLite file, for example with db-to-sqlite.'],
  ['SQLite format 3\0', 'a SQLite file', 'Use: quorate database import DATABASE FILE'],
];

/** Common encodings of spreadsheets, named as by iconv and `TextDecoder`. */
const encodings = ['WINDOWS-1252', 'MACINTOSH'];

/** Maximum length of a line. SQLite accepts no longer text anyway. */
const maxLineBytes = 1024 * 1024 * 1024;

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Decodes a file or pipe, and rejects invalid bytes instead of replacing them. A byte order mark decides the encoding, and is not part
 * of the text.
 */
export class ExactTextDecoder {
  /** The decoder of an encoding other than UTF-8. */
  #other: InstanceType<typeof TextDecoder> | undefined;
  #hasBegun = false;
  #hasUtf8Mark = false;
  /** The incomplete last line. */
  #rest: Uint8Array[] = [];
  #restBytes = 0;
  #line = 1;

  /**
   * @param encoding of a file without a byte order mark
   * @throws QuorateError INVALID_ARGUMENT if the encoding is unknown
   */
  constructor(encoding = 'utf-8') {
    const decoder = decoderOf(encoding);
    this.#other = decoder.encoding === 'utf-8' ? undefined : decoder;
  }

  /** The name of the encoding, which is known after the first three bytes. */
  get encoding(): string {
    return this.#other?.encoding ?? 'utf-8';
  }

  get hasUtf8Mark(): boolean {
    return this.#hasUtf8Mark;
  }

  /** Adds bytes and returns the complete lines or, except for UTF-8, all of the text. @throws QuorateError INVALID_ARGUMENT */
  add(bytes: Uint8Array): string {
    if (!this.#hasBegun) {
      this.#keep(bytes);
      return this.#restBytes < 3 ? '' : this.#begin();
    }
    if (this.#other !== undefined) {
      return this.#decodeOther(bytes, { stream: true });
    }
    const end = bytes.lastIndexOf(newline) + 1;
    if (end === 0) {
      this.#keep(bytes);
      return '';
    }
    this.#keep(bytes.subarray(0, end));
    const lines = this.#takeRest();
    this.#keep(bytes.subarray(end));
    return this.#decode(lines);
  }

  /** The text after the last line end. @throws QuorateError INVALID_ARGUMENT */
  end(): string {
    const start = this.#hasBegun ? '' : this.#begin();
    const rest = this.#takeRest();
    return start + (this.#other === undefined ? this.#decode(rest) : this.#decodeOther(rest, { stream: false }));
  }

  #begin(): string {
    this.#hasBegun = true;
    const bytes = this.#takeRest();
    this.#hasUtf8Mark = startsWith(bytes, '\xef\xbb\xbf');
    if (this.#hasUtf8Mark) {
      this.#other = undefined;
      return this.add(bytes.subarray(3));
    }
    if (startsWith(bytes, '\xff\xfe') || startsWith(bytes, '\xfe\xff')) {
      this.#other = decoderOf(bytes[0] === 0xff ? 'utf-16le' : 'utf-16be');
    }
    return this.add(bytes);
  }

  #keep(bytes: Uint8Array): void {
    this.#restBytes += bytes.length;
    if (this.#restBytes > maxLineBytes) {
      throw new QuorateError('MESSAGE_TOO_LARGE', `line ${this.#line} has more than ${maxLineBytes} bytes`);
    }
    if (bytes.length > 0) {
      this.#rest.push(bytes);
    }
  }

  #takeRest(): Uint8Array {
    const all = new Uint8Array(this.#restBytes);
    let at = 0;
    for (const part of this.#rest.splice(0)) {
      all.set(part, at);
      at += part.length;
    }
    this.#restBytes = 0;
    return all;
  }

  #decodeOther(bytes: Uint8Array, options: { readonly stream: boolean }): string {
    try {
      return this.#other?.decode(bytes, options) ?? '';
    } catch (cause) {
      const message = this.encoding.startsWith('utf-16')
        ? 'the input has a UTF-16 byte order mark, but is not valid UTF-16'
        : `the input is not valid ${this.encoding}`;
      throw new QuorateError('INVALID_ARGUMENT', message, { cause });
    }
  }

  #decode(lines: Uint8Array): string {
    const text = utf8Text(lines);
    if (text === undefined) {
      throw this.#fault(lines);
    }
    for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) {
      this.#line += 1;
    }
    return text;
  }

  #fault(lines: Uint8Array): QuorateError {
    const binary = binaryFiles.find(([start]) => this.#line === 1 && startsWith(lines, start));
    if (binary !== undefined) {
      return new QuorateError('INVALID_ARGUMENT', `the input is ${binary[1]}, not text`, { hint: binary[2] });
    }
    // Old programs for the Mac end lines with CR only.
    const lineEnd = lines.includes(newline) ? newline : carriageReturn;
    let start = 0;
    let line = this.#line;
    let bytes = lines;
    for (let end = 0; start < lines.length; start = end) {
      end = lines.indexOf(lineEnd, start) + 1 || lines.length;
      bytes = lines.subarray(start, end);
      if (utf8Text(bytes) === undefined) {
        break;
      }
      line += 1;
    }
    const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);
    const at = new TextEncoder().encode(text.slice(0, text.search(/[\0\ufffd]/))).length;
    const byte = bytes[at] ?? 0;
    const place = `line ${line}, byte ${at + 1}`;
    return byte === 0
      ? new QuorateError('INVALID_ARGUMENT', `${place}: the input has a NUL byte, so it is not UTF-8 text`, {
          hint: 'To convert UTF-16 text: iconv -f UTF-16LE -t UTF-8. To load an SQLite file: quorate database import',
          details: { line, byte },
        })
      : new QuorateError('INVALID_ARGUMENT', `${place}: 0x${byte.toString(16)} is not valid UTF-8`, {
          hint: `Save it as UTF-8 ("CSV UTF-8" in Excel), or convert it with: ${conversions(byte)}`,
          details: { line, byte },
        });
  }
}

function decoderOf(encoding: string): InstanceType<typeof TextDecoder> {
  try {
    return new TextDecoder(encoding, { fatal: true });
  } catch (cause) {
    throw new QuorateError('INVALID_ARGUMENT', `the encoding ${JSON.stringify(encoding)} is unknown`, {
      cause,
      hint: 'Use a name such as utf-8, utf-16le, windows-1252, windows-1251, macintosh or shift_jis.',
    });
  }
}

/** Returns undefined if the bytes are not valid UTF-8, or include NUL. */
function utf8Text(bytes: Uint8Array): string | undefined {
  try {
    const text = strictUtf8.decode(bytes);
    return text.includes('\0') ? undefined : text;
  } catch {
    return undefined;
  }
}

/** @param start has one character for each byte */
function startsWith(bytes: Uint8Array, start: string): boolean {
  return String.fromCharCode(...bytes.subarray(0, start.length)) === start;
}

/** Only the reader can tell from its letter which encoding is the right one. An encoding without the byte has a control character for it. */
function conversions(byte: number): string {
  const letters = encodings.map((name) => ({ name, letter: new TextDecoder(name).decode(Uint8Array.of(byte)) }));
  const possible = letters.filter(({ letter }) => !/\p{Cc}/u.test(letter));
  return possible.map(({ name, letter }) => `iconv -f ${name} -t UTF-8 (if the byte is "${letter}")`).join(' or ');
}

/** Decodes a small file. @throws QuorateError INVALID_ARGUMENT if it is not valid text */
export function decodeText(bytes: Uint8Array): string {
  const decoder = new ExactTextDecoder();
  return decoder.add(bytes) + decoder.end();
}

/** Decodes a stream on demand. @throws QuorateError INVALID_ARGUMENT; what the stream throws */
export async function* textOf(
  input: AsyncIterable<Uint8Array>,
  decoder = new ExactTextDecoder(),
): AsyncGenerator<string> {
  for await (const bytes of input) {
    yield decoder.add(bytes);
  }
  yield decoder.end();
}
