/** Measures JSON before `JSON.parse` builds it, which has no limits and cannot be interrupted. */
import { heapCosts, maxDepth, type RequestLimits, tooDeep, tooMany } from './request-limits.ts';

/** Valid JSON up to this size in bytes is within all limits, because each level takes two. It needs no scan. */
export const maxUnscannedBytes = 2 * maxDepth;

const quote = 0x22;
const comma = 0x2c;
const backslash = 0x5c;
const openArray = 0x5b;
const closeArray = 0x5d;
const openObject = 0x7b;
const closeObject = 0x7d;
const space = 0x20;

/** Names that may be numbers. V8 keeps such fields in a further array for each object, so each counts as distinct. */
const mayBeIndex = /^\d|\\/;

/** The names of an object's fields up to one of them: a node in the tree of all objects so far, like a class in V8. */
class Layout {
  /** A character for each byte in the text. */
  readonly name: string;
  readonly fieldCount: number;
  /** What an object with this field takes in addition, in bytes. */
  readonly heapBytes: number;
  /** Whether an object has had exactly these fields. */
  isComplete = false;
  /** The field that came next the last time. Nearly always it does so again, which spares the scan a string and a lookup. */
  lastNext: Layout | undefined;
  next: Map<string, Layout> | undefined;

  constructor(name: string, fieldCount: number) {
    this.name = name;
    this.fieldCount = fieldCount;
    this.heapBytes = name === 'base64' ? heapCosts.buffer : 0;
  }
}

/**
 * Returns how many bytes of the heap a text in UTF-8 takes at most when it is decoded. The syntax is left to `JSON.parse`, which stops at the first
 * error, and so builds no more than was counted.
 * @throws QuorateError MESSAGE_TOO_LARGE
 */
export function scanJson(text: Buffer, limits: RequestLimits): number {
  return new JsonScan(text, limits).run();
}

class JsonScan {
  readonly #text: Buffer;
  readonly #limits: RequestLimits;
  readonly #emptyLayout = new Layout('', 0);
  /** The fields so far of the object at the present position; undefined in an array. */
  #layout: Layout | undefined;
  /** The same for the objects and arrays around it. */
  readonly #outer: (Layout | undefined)[] = [];
  /** Whether the next token begins an element of an array or a field of an object. */
  #beginsEntry = true;
  #values = 0;
  #layoutCount = 0;
  #distinctFields = 0;
  #heapBytes = 0;

  constructor(text: Buffer, limits: RequestLimits) {
    this.#text = text;
    this.#limits = limits;
  }

  run(): number {
    const text = this.#text;
    for (let at = 0; at < text.length; at += 1) {
      const code = text[at] as number;
      if (code === quote) {
        at = this.#string(at + 1);
      } else if (code === comma) {
        this.#beginsEntry = true;
      } else if (code === openObject || code === openArray) {
        this.#open(code);
      } else if (code === closeObject || code === closeArray) {
        this.#close();
      } else if (code > space) {
        this.#countEntry();
      }
    }
    const fieldBytes = this.#distinctFields * heapCosts.distinctField;
    return this.#heapBytes + fieldBytes + this.#values * heapCosts.value + text.length * heapCosts.character;
  }

  #countEntry(): void {
    if (this.#beginsEntry && ++this.#values > this.#limits.maxValues) {
      throw tooMany('values', this.#limits.maxValues);
    }
    this.#beginsEntry = false;
  }

  /** Returns the offset of the closing quote. */
  #string(start: number): number {
    const before = this.#beginsEntry ? this.#layout : undefined;
    this.#countEntry();
    if (before === undefined) {
      return endOfString(this.#text, start);
    }
    this.#layout = this.#withField(before, start);
    return start + this.#layout.name.length;
  }

  #open(bracket: number): void {
    this.#countEntry();
    if (this.#outer.push(this.#layout) > maxDepth) {
      throw tooDeep();
    }
    this.#layout = bracket === openObject ? this.#emptyLayout : undefined;
    this.#beginsEntry = true;
  }

  #close(): void {
    this.#complete(this.#layout);
    this.#layout = this.#outer.pop();
    this.#beginsEntry = false;
  }

  /** Returns the layout with the name that begins at `start`. */
  #withField(layout: Layout, start: number): Layout {
    const text = this.#text;
    let next = layout.lastNext;
    if (next === undefined || !isNameAt(text, start, next.name)) {
      const name = text.toString('latin1', start, endOfString(text, start));
      next = layout.next?.get(name) ?? this.#newLayout(layout, name);
    }
    this.#heapBytes += next.heapBytes;
    return next;
  }

  #newLayout(before: Layout, name: string): Layout {
    this.#layoutCount += 1;
    this.#checkFields(this.#layoutCount);
    const layout = new Layout(name, before.fieldCount + 1);
    if (!mayBeIndex.test(name)) {
      before.next ??= new Map();
      before.next.set(name, layout);
      before.lastNext = layout;
    }
    return layout;
  }

  /** V8 shares classes only among objects with the same number of fields, so a beginning that is known counts again. */
  #complete(layout: Layout | undefined): void {
    if (layout !== undefined && !layout.isComplete) {
      layout.isComplete = true;
      this.#distinctFields += layout.fieldCount;
      this.#checkFields(this.#distinctFields);
    }
  }

  #checkFields(count: number): void {
    if (count > this.#limits.maxFields) {
      throw tooMany('distinct fields', this.#limits.maxFields);
    }
  }
}

/** Whether the string that begins at `start` is this name. */
function isNameAt(text: Buffer, start: number, name: string): boolean {
  for (let index = 0; index < name.length; index += 1) {
    if (text[start + index] !== name.charCodeAt(index)) {
      return false;
    }
  }
  return text[start + name.length] === quote;
}

/** Bytes after which a search for the end of a string is faster than a loop. */
const maxShortBytes = 64;

/** Returns the offset of the closing quote, or the end of the text. */
function endOfString(text: Buffer, start: number): number {
  let at = start;
  let searchAt = start + maxShortBytes;
  while (at < text.length) {
    const code = text[at];
    if (code === quote) {
      return at;
    }
    at += code === backslash ? 2 : 1;
    if (at >= searchAt) {
      const next = text.indexOf(quote, at);
      if (next < 0 || text[next - 1] !== backslash) {
        return next < 0 ? text.length : next;
      }
      // The quote may be escaped, and many more may follow.
      searchAt = text.length;
    }
  }
  return text.length;
}
