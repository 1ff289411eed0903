/** A user's project, into which a test pastes what the dashboard offers to copy. */
import { exec } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { publicClient } from '../program.ts';
import { patienceMs } from '../until.ts';

const packages = fileURLToPath(new URL('../../node_modules', import.meta.url));

/** Has the packages of the repository instead of installed ones, and is CommonJS, as `npm init` makes it. */
export class CopiedProject {
  readonly #folder: string;

  constructor(folder: string) {
    this.#folder = folder;
    mkdirSync(path.join(folder, 'node_modules', 'quorate'), { recursive: true });
    for (const name of ['.bin', '@libsql', '@prisma', 'drizzle-orm', 'prisma']) {
      symlinkSync(path.join(packages, name), path.join(folder, 'node_modules', name));
    }
    this.write('package.json', '{"type":"commonjs"}');
    this.write('node_modules/quorate/package.json', '{"exports":{"./client":"./client.mjs"}}');
    this.write('node_modules/quorate/client.mjs', `export * from '${import.meta.resolve(publicClient)}';`);
  }

  write(name: string, text: string): void {
    writeFileSync(path.join(this.#folder, name), text);
  }

  /** Runs a command in a shell, and returns what it prints. Neither npm nor Prisma may fetch anything. */
  async run(command: string): Promise<string> {
    const env = {
      ...process.env,
      npm_config_offline: 'true',
      PRISMA_SCHEMA_ENGINE_BINARY: '/bin/true',
      CHECKPOINT_DISABLE: '1',
      NO_COLOR: '1',
    };
    const { stdout } = await promisify(exec)(command, { cwd: this.#folder, env, timeout: patienceMs });
    return stdout;
  }
}
