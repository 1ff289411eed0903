import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { S3 } from '@aws-sdk/client-s3';
import { findProgram } from '../../bench/peers/programs.ts';
import { findFreePorts } from '../../demo/free-port.ts';
import { until } from '../until.ts';

const program = findProgram('versitygw');

export const s3ServerMissing =
  program === undefined &&
  'versitygw is not installed, so backups are not tested with an S3 server: go install github.com/versity/versitygw/cmd/versitygw@v1.8.0';

const credentials = { accessKeyId: 'quorate-test', secretAccessKey: 'secret-of-the-test' };

/** Makes these the credentials of this process. */
export function useCredentials({ accessKeyId, secretAccessKey } = credentials): void {
  process.env['AWS_ACCESS_KEY_ID'] = accessKeyId;
  process.env['AWS_SECRET_ACCESS_KEY'] = secretAccessKey;
}

/** A real S3 server on loopback, with files in a temporary folder. */
export class S3Server {
  readonly #root = mkdtempSync(path.join(os.tmpdir(), 'quorate-s3-'));
  readonly port: number;
  readonly client: S3;
  #process: ChildProcess | undefined;

  private constructor(port: number) {
    this.port = port;
    this.client = new S3({ credentials, endpoint: this.endpoint, region: 'us-east-1', forcePathStyle: true });
  }

  static async start(): Promise<S3Server> {
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    const server = new S3Server(port);
    await server.restart();
    return server;
  }

  get endpoint(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  /** Folder with the files of a bucket. */
  bucketFolder(bucket: string): string {
    return path.join(this.#root, 'buckets', bucket);
  }

  /** Address of a backup. */
  address(bucket: string, port = this.port): string {
    return `s3://${bucket}/backups?endpoint=http://127.0.0.1:${port}`;
  }

  /** Starts the server, after `kill` too. */
  async restart(): Promise<void> {
    const [versions, buckets] = ['versions', 'buckets'].map((name) => path.join(this.#root, name));
    for (const folder of [versions, buckets]) {
      mkdirSync(folder as string, { recursive: true });
    }
    const env = {
      ...process.env,
      ROOT_ACCESS_KEY: credentials.accessKeyId,
      ROOT_SECRET_KEY: credentials.secretAccessKey,
    };
    const args = ['--quiet', '--port', `127.0.0.1:${this.port}`, 'posix', '--versioning-dir', versions, buckets];
    const child = spawn(program as string, args as string[], { env, stdio: 'ignore' });
    this.#process = child;
    const end = () => child.kill('SIGKILL');
    process.once('exit', end);
    child.once('exit', () => process.off('exit', end));
    await until('the S3 server answers', () =>
      this.client.listBuckets().then(
        () => true,
        () => false,
      ),
    );
  }

  async kill(): Promise<void> {
    const child = this.#process;
    if (child !== undefined && child.exitCode === null && child.signalCode === null) {
      const exited = once(child, 'exit');
      child.kill('SIGKILL');
      await exited;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.client.destroy();
    await this.kill();
    rmSync(this.#root, { recursive: true });
  }
}
