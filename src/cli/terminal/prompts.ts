import process from 'node:process';
import { createInterface } from 'node:readline/promises';
import { defineOptions, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { textOf } from '../../formats/interface.ts';

/** Longest password line that is read from a pipe, in bytes. */
const maxLineBytes = 4_096;

const newline = 10;
const controlC = '\u0003';
const ends = new Set(['\r', '\n', '\u0004']);
const deletes = new Set(['\u007f', '\b']);

/** Reads a password from a hidden prompt or, without a terminal, from standard input. @throws QuorateError CANCELLED */
export function readPassword(question: string): Promise<string> {
  return process.stdin.isTTY ? promptHidden(question) : readFirstLine();
}

async function readFirstLine(): Promise<string> {
  let text = '';
  for await (const chunk of textOf(upToFirstLine(process.stdin))) {
    text += chunk;
    if (text.includes('\n')) {
      break;
    }
  }
  return (text.split('\n')[0] ?? '').replace(/\r$/, '');
}

/** @throws QuorateError INVALID_ARGUMENT when the line is too long */
async function* upToFirstLine(input: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let lineBytes = 0;
  for await (const chunk of input) {
    const end = chunk.indexOf(newline);
    lineBytes += end < 0 ? chunk.length : end;
    if (lineBytes > maxLineBytes) {
      throw new QuorateError('INVALID_ARGUMENT', `the password has more than ${maxLineBytes} bytes`, {
        hint: 'Only the first line of standard input is read as the password.',
      });
    }
    yield chunk;
  }
}

/** Uses the raw mode of the terminal, which does not echo. */
function promptHidden(question: string): Promise<string> {
  const { stdin, stderr } = process;
  stderr.write(question);
  stdin.setRawMode(true).setEncoding('utf8').resume();
  const typed = new HiddenLine();
  return new Promise((resolve, reject) => {
    const onData = (chunk: string) => {
      typed.add(chunk);
      if (typed.state === 'typing') {
        return;
      }
      stdin.off('data', onData).setRawMode(false).pause();
      stderr.write('\n');
      if (typed.state === 'done') {
        resolve(typed.text);
      } else {
        reject(new QuorateError('CANCELLED', 'the password prompt was cancelled'));
      }
    };
    stdin.on('data', onData);
  });
}

class HiddenLine {
  text = '';
  state: 'typing' | 'done' | 'cancelled' = 'typing';

  add(chunk: string): void {
    for (const character of chunk) {
      if (this.state === 'typing') {
        this.#type(character);
      }
    }
  }

  #type(character: string): void {
    if (character === controlC) {
      this.state = 'cancelled';
    } else if (ends.has(character)) {
      this.state = 'done';
    } else {
      this.text = deletes.has(character) ? this.text.slice(0, -1) : this.text + character;
    }
  }
}

export const confirmationOptions = defineOptions('Confirmation', {
  yes: option.boolean({ default: false }, 'Skip the confirmation. Required without a terminal.'),
});

/**
 * Asks the user to type the name of the database, to confirm that its data may be lost.
 * @throws QuorateError CANCELLED for any other answer; INVALID_ARGUMENT without a terminal
 */
export async function confirmByName(warning: string, name: string, what = 'database name'): Promise<void> {
  const { stdin, stderr } = process;
  if (!stdin.isTTY) {
    throw new QuorateError('INVALID_ARGUMENT', 'confirmation needs a terminal', {
      hint: 'To confirm without one, pass --yes.',
    });
  }
  using lines = createInterface({ input: stdin, output: stderr, terminal: true });
  const closed = new AbortController();
  lines.once('close', () => closed.abort());
  lines.once('SIGINT', () => lines.close());
  const question = `${warning}\nType the ${what} to continue: `;
  const answer = await lines.question(question, { signal: closed.signal }).catch(() => '');
  if (answer.trim() !== name) {
    throw new QuorateError('CANCELLED', 'cancelled: the name does not match, and nothing was changed');
  }
}
