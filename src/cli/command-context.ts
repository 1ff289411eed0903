import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import type { Command } from 'commander';
import * as v from 'valibot';
import {
  addFlags,
  type OptionDeclarations,
  type OptionValues,
  type ParsedOptions,
  parseOptions,
  readFlags,
} from '../config/interface.ts';
import { NodeClient } from '../grpc-client/interface.ts';
import { createNodeRuntime, type Runtime } from '../runtime/interface.ts';
import type { ConnectionSecurity } from '../tls/interface.ts';
import { clientOptions, type SecurityValues, securityOf } from './client-options.ts';
import { type Streams, toJson, writeProblems } from './terminal/output.ts';

type ClientValues = OptionValues<typeof clientOptions>;

/** Output streams, runtime and environment of all commands. */
export class CommandContext {
  readonly streams: Streams;
  readonly runtime: Runtime;
  readonly env: Readonly<Record<string, string | undefined>>;

  constructor(streams: Streams) {
    this.streams = streams;
    this.runtime = createNodeRuntime();
    this.env = process.env;
  }

  /** Parses the options of a command, and prints their warnings. Options that all commands have may also precede its name. */
  parse<const D extends OptionDeclarations>(command: Command, declarations: D): ParsedOptions<D> {
    const parsed = this.parseQuietly(command, declarations);
    writeProblems(this.streams, parsed.warnings);
    return parsed;
  }

  /** Parses the options of a command that writes their warnings to its log. */
  parseQuietly<const D extends OptionDeclarations>(command: Command, declarations: D): ParsedOptions<D> {
    const root = rootOf(command);
    const flags = new Map([...readFlags(root, clientOptions), ...readFlags(command, declarations)]);
    return parseOptions(declarations, { flags, env: this.env, files: this.runtime.files });
  }

  get tokens(): TokenStore {
    return new TokenStore(this.runtime, this.env);
  }

  /** Connects with the given or the saved token. Without one, the server's error explains how to log in. */
  connect({ host, port, token, ...values }: Omit<ClientValues, 'json'>): NodeClient {
    const saved = this.tokens.find(host, port);
    return new NodeClient({
      host,
      port,
      token: token ?? saved?.token,
      clock: this.runtime.clock,
      security: securityOf(values) ?? saved?.security,
    });
  }

  /**
   * Connects to another member of a group of the server in `values`, with the token and the TLS settings for that server. A user
   * logs in to one node of a cluster, and not to each.
   */
  connectToMember(values: Omit<ClientValues, 'json'>, { host, port }: Pick<ClientValues, 'host' | 'port'>): NodeClient {
    const saved = this.tokens.find(values.host, values.port);
    return new NodeClient({
      host,
      port,
      token: values.token ?? saved?.token ?? this.tokens.find(host, port)?.token,
      clock: this.runtime.clock,
      security: securityOf(values) ?? (this.tokens.find(host, port) ?? saved)?.security,
    });
  }

  /** Connects to another server as a user, with the saved token if there is no password. */
  async connectAs(
    address: { readonly host: string; readonly port: number },
    values: SecurityValues,
    user: string,
    password: string | undefined,
  ): Promise<NodeClient> {
    const { host, port } = address;
    if (password === undefined) {
      return this.connect({ ...values, host, port, token: undefined });
    }
    const security = securityOf(values) ?? this.tokens.find(host, port)?.security;
    const client = new NodeClient({ host, port, clock: this.runtime.clock, security });
    try {
      await client.login(user, password);
      return client;
    } catch (error) {
      client[Symbol.dispose]();
      throw error;
    }
  }

  /** Prints one line of JSON, or the text. */
  print(json: boolean, value: unknown, text: () => string): void {
    this.streams.out(json ? `${toJson(value)}\n` : text());
  }
}

function rootOf(command: Command): Command {
  let root = command;
  while (root.parent !== null) {
    root = root.parent;
  }
  return root;
}

/** Adds the flags of a command, and the examples in its `--help`. */
export function describe(command: Command, declarations: OptionDeclarations, examples: readonly string[]): Command {
  const lines = examples.map((example) => `  $ quorate ${example}`);
  return addFlags(command, declarations).addHelpText('after', `\nExamples:\n${lines.join('\n')}\n`);
}

/** What a command that connects to a server works with, and the values of its options. */
export type Given<Own extends OptionDeclarations> = OptionValues<Own> & ClientValues & { readonly client: NodeClient };

/** Completes a command that connects to a server, as `describe` does; `run` gets its arguments, too. */
export function onServer<const Own extends OptionDeclarations>(
  context: CommandContext,
  command: Command,
  own: Own,
  examples: readonly string[],
) {
  const declarations = { ...own, ...clientOptions };
  describe(command, declarations, examples);
  return {
    run<Arguments extends unknown[]>(action: (given: Given<Own>, ...args: Arguments) => Promise<void>): void {
      command.action(async (...args: Arguments) => {
        const values = context.parse(command, declarations).values as OptionValues<Own> & ClientValues;
        using client = context.connect(values);
        await action({ ...values, client }, ...args);
      });
    },
  };
}

/** Collects the values of a repeatable flag. */
export function collect(value: string, previous: readonly string[]): string[] {
  return [...previous, value];
}

const filePath = v.optional(v.string());

const securitySchema: v.GenericSchema<ConnectionSecurity> = v.variant('kind', [
  v.object({ kind: v.literal('plain'), beyondLoopback: v.boolean() }),
  v.object({ kind: v.literal('tls'), caPath: filePath, certPath: filePath, keyPath: filePath }),
]);

/** A login, with the security settings of its connection if any were given. */
const entrySchema = v.object({
  user: v.string(),
  token: v.string(),
  expiresAtMs: v.number(),
  security: v.optional(securitySchema),
});

const storeSchema = v.record(v.string(), entrySchema);

type Stored = v.InferOutput<typeof storeSchema>;

/** The folder in which the command line keeps the secrets of its user. */
export function configFolder(env: Readonly<Record<string, string | undefined>>): string {
  return path.join(env['XDG_CONFIG_HOME'] || path.join(os.homedir(), '.config'), 'quorate');
}

/** Login tokens by server address, in a file in the user's config folder that only the user can read. */
class TokenStore {
  readonly #file: string;
  readonly #runtime: Runtime;

  constructor(runtime: Runtime, env: Readonly<Record<string, string | undefined>>) {
    this.#file = path.join(configFolder(env), 'tokens.json');
    this.#runtime = runtime;
  }

  find(host: string, port: number): Stored[string] | undefined {
    const entry = this.#read()[`${host}:${port}`];
    return entry !== undefined && entry.expiresAtMs > this.#runtime.clock.nowMs() ? entry : undefined;
  }

  save(host: string, port: number, entry: Stored[string]): void {
    const entries = { ...this.#read(), [`${host}:${port}`]: entry };
    const valid = Object.entries(entries).filter(([, { expiresAtMs }]) => expiresAtMs > this.#runtime.clock.nowMs());
    this.#runtime.files.makeDirectorySync(path.dirname(this.#file));
    const content = `${JSON.stringify(Object.fromEntries(valid), null, 2)}\n`;
    this.#runtime.files.writeFileAtomicSync(this.#file, Buffer.from(content), 0o600);
  }

  /** Ignores a file that cannot be read. The next login replaces it. */
  #read(): Stored {
    if (!this.#runtime.files.existsSync(this.#file)) {
      return {};
    }
    try {
      return v.parse(storeSchema, JSON.parse(Buffer.from(this.#runtime.files.readFileSync(this.#file)).toString()));
    } catch {
      return {};
    }
  }
}
