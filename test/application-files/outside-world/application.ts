/** A program that keeps running, and evaluates the code that a test sends it. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { adapter } from '../../program.ts';
import { thisNode } from '../workplace.ts';

const source = `import fs from 'node:fs'; import Database from '${import.meta.resolve(adapter)}';
  let db;
  process.on('message', async (code) => {
    const answer = await (async () => ({ value: await eval(code) }))().catch((error) => ({ error: error.code + ': ' + error.message }));
    // Warnings are printed in a later tick, and must arrive before the answer.
    setImmediate(() => process.stderr.write('\\0' + JSON.stringify(answer) + '\\0'));
  });`;

export interface ApplicationOptions {
  readonly cwd: string;
  readonly env: NodeJS.ProcessEnv;
  readonly uid?: number;
  readonly gid?: number;
}

export class Application {
  readonly #options: ApplicationOptions;
  #child: ChildProcess | undefined;
  #printed = '';
  #onAnswer: (answer: { value?: unknown; error?: string }) => void = () => {};

  constructor(options: ApplicationOptions) {
    this.#options = options;
  }

  #start(): ChildProcess {
    const [node = '', ...flags] = thisNode;
    const child = spawn(node, [...flags, '--input-type=module', '-e', source], {
      ...this.#options,
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    });
    child.stderr?.on('data', (text) => {
      this.#printed += text;
      const [before, answer = '', after] = this.#printed.split('\0');
      if (after !== undefined) {
        this.#printed = before + after;
        this.#onAnswer(JSON.parse(answer));
      }
    });
    child.on('exit', (code, signal) => {
      this.#child = undefined;
      this.#onAnswer(signal === 'SIGKILL' || code === 0 ? {} : { error: `exit ${code}: ${this.#printed}` });
    });
    return child;
  }

  /** Starts the program if necessary. The code has `Database`, `fs` and the variable `db`, and may end the process. */
  run(code: string): Promise<unknown> {
    this.#child ??= this.#start();
    this.#child.send(code);
    return new Promise((resolve, reject) => {
      this.#onAnswer = ({ value, error }) => (error === undefined ? resolve(value) : reject(new Error(error)));
    });
  }

  /** What the program has printed since the last call. */
  takePrinted(): string {
    const printed = this.#printed;
    this.#printed = '';
    return printed;
  }

  async kill(): Promise<void> {
    if (this.#child?.kill('SIGKILL')) {
      await once(this.#child, 'exit');
    }
  }
}
