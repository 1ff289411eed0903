/** A random history: commands on random databases, while servers are killed. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { RandomSource } from '../random-source.ts';
import { ServerFixture } from '../server-process.ts';
import { until } from '../until.ts';
import { type Answer, fillTemplate, Machines } from './machines.ts';
import { describe, nameOf, serverOf, type World } from './model.ts';
import { randomStep, type Setting, type Step, template } from './steps.ts';

export interface HistoryOptions {
  readonly seed: number;
  /** Whether the servers are a cluster, or each has databases of its own. */
  readonly isCluster: boolean;
  readonly steps: number;
  /** Share of the commands during which a server is killed. */
  readonly killedShare: number;
  /** How long the databases may take to become what they should be, in milliseconds. */
  readonly limitMs: number;
  /** The program of the servers, if it is not that of this clone. */
  readonly command?: readonly string[];
}

const servers = ['one', 'two'] as const;

/** Share of the killed servers that are killed again while they start. */
const killedTwiceShare = 0.3;

/** How long commands take, and a server until it is ready, in milliseconds, as long as nothing else is known. */
const usualMs = { command: 100, start: 1_000 };

/** Runs a history; a failure tells everything that has happened. */
export async function runHistory(t: TestContext, options: HistoryOptions): Promise<void> {
  const fixture = new ServerFixture(t);
  const random = new RandomSource(options.seed);
  const { isCluster } = options;
  using machines = await Machines.start({
    fixture,
    servers,
    isCluster,
    ...(options.command && { command: options.command }),
  });
  const file = path.join(fixture.root, 'template.sqlite');
  await prepare(machines, file, isCluster);
  const setting: Setting = { isCluster, servers, file, address: (server) => machines.address(server) };
  const history = new History(machines, setting, random, options);
  try {
    for (let index = 0; index < options.steps; index += 1) {
      await history.next();
    }
    await history.deleteAll();
    t.diagnostic(`seed ${options.seed}\n${history.lines.join('\n')}`);
  } catch (cause) {
    throw new Error(`failed with QUORATE_SEED=${options.seed} after:\n${history.lines.join('\n')}`, { cause });
  }
}

async function prepare(machines: Machines, file: string, isCluster: boolean): Promise<void> {
  for (const server of isCluster ? servers.slice(0, 1) : servers) {
    await fillTemplate(machines.client(server));
  }
  using db = new DatabaseSync(file);
  db.exec(`CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO item (name) VALUES ('${template.row}')`);
}

class History {
  readonly lines: string[] = [];
  readonly #machines: Machines;
  readonly #setting: Setting;
  readonly #random: RandomSource;
  readonly #options: HistoryOptions;
  /** How long each kind of command has taken last. */
  readonly #durationsMs = new Map<string, number>();
  #world: World = new Map();

  constructor(machines: Machines, setting: Setting, random: RandomSource, options: HistoryOptions) {
    this.#machines = machines;
    this.#setting = setting;
    this.#random = random;
    this.#options = options;
  }

  async next(): Promise<void> {
    const step = randomStep(this.#setting, this.#world, this.#random);
    const victim = this.#random.chance(this.#options.killedShare)
      ? this.#random.pick([step.server, ...servers])
      : undefined;
    const running = this.#run(step);
    await (victim && this.#strike(victim, this.#durationsMs.get(kindOf(step)) ?? usualMs.command));
    const answer = await running;
    const isInterrupted = victim !== undefined && answer.error !== undefined;
    const worlds = this.#possible(step, answer, isInterrupted);
    if (isInterrupted && step.isRepeated && step.after !== undefined) {
      // It is refused if it was complete.
      await this.#run(step);
      worlds.shift();
    }
    this.#world = await this.#become(worlds, step);
    if (isInterrupted && step.after !== undefined) {
      // Nothing may change any more.
      await this.#strike(victim, 0);
      await this.#become([this.#world]);
    }
  }

  async #run(step: Pick<Step, 'server' | 'args'>): Promise<Answer> {
    const { server, args } = step;
    const sinceMs = performance.now();
    const line = `${server}$ quorate ${args.join(' ')}`;
    const index = this.lines.push(line) - 1;
    const answer = await this.#machines.run(server, args);
    const { code = 'done', message = '', hint = '' } = answer.error ?? {};
    if (answer.error === undefined) {
      this.#durationsMs.set(kindOf(step), performance.now() - sinceMs);
    }
    this.lines[index] = `${line}\n  ${[code, message, hint].filter(Boolean).join(' | ')}`;
    assert.ok(answer.error === undefined || hint !== '', 'the error does not say what to do');
    return answer;
  }

  /** Kills a server at a random moment, perhaps again while it starts, and brings it back. */
  async #strike(server: string, withinMs: number): Promise<void> {
    const afterMs = this.#random.int(0, Math.round(withinMs));
    await sleep(afterMs);
    await this.#machines.kill(server);
    this.lines.push(`  ${server} was killed after ${afterMs} ms`);
    if (this.#random.chance(killedTwiceShare)) {
      await this.#machines.killWhileStarting(server, this.#random.int(0, usualMs.start));
      this.lines.push(`  ${server} was killed while it started`);
    }
    await this.#machines.restart(server);
  }

  /** The worlds that a command can have led to. */
  #possible(step: Step, { error }: Answer, isInterrupted: boolean): World[] {
    const { after, mayBeRefused = false } = step;
    if (error === undefined) {
      assert.ok(after !== undefined, 'the command should have been refused');
      return [after];
    }
    assert.ok(after === undefined || isInterrupted || mayBeRefused, 'the command was refused');
    return after === undefined || !isInterrupted ? [this.#world] : [this.#world, after];
  }

  /** Waits until the databases are as one of the worlds says. */
  async #become(worlds: readonly World[], step?: Step): Promise<World> {
    const wanted = worlds.map((world) => ({ world, description: describe(world) }));
    let found: unknown;
    for (const end = Date.now() + this.#options.limitMs; Date.now() < end; await sleep(50)) {
      found = await this.#machines.observe().catch(String);
      const match = wanted.find(({ description }) => isDeepStrictEqual(found, description));
      if (match !== undefined) {
        return match.world;
      }
    }
    assert.deepEqual(
      found,
      wanted.at(-1)?.description,
      `the databases did not become what they should be after ${step?.args.join(' ')}`,
    );
    throw new Error('unreachable');
  }

  /** Deletes all databases, which leave nothing. */
  async deleteAll(): Promise<void> {
    for (const place of [...this.#world.keys()].sort(() => this.#random.next() - 0.5)) {
      if (place in (await this.#machines.observe())) {
        await this.#obey(serverOf(place), ['database', 'delete', nameOf(place), '--yes']);
      }
    }
    this.#world = new Map();
    await this.#become([this.#world]);
    await this.#strike(this.#random.pick(servers), 0);
    await this.#become([this.#world]);
    await until(
      () => `nothing is left of deleted databases: ${this.#machines.leftFiles()}`,
      () => this.#machines.leftFiles().length === 0,
      this.#options.limitMs,
    );
  }

  /** Runs a command. If it is refused, runs what the error says first. */
  async #obey(server: string, args: readonly string[], before: readonly string[] = []): Promise<void> {
    const line = args.join(' ');
    assert.ok(!before.includes(line), `the hints lead in a circle: ${[...before, line].join(', ')}`);
    const { error } = await this.#run({ server, args });
    const first = commandsIn(error?.hint ?? '').find((command) => !looks.has(command[0] ?? ''));
    if (error === undefined) {
      return;
    }
    assert.ok(first !== undefined, 'the error does not name the next command');
    await this.#obey(server, first, [...before, line]);
    const isDone = (await this.#run({ server, args })).error;
    assert.ok(isDone === undefined || isDone.code === 'DATABASE_NOT_FOUND', 'the command of the hint does not help');
  }
}

const kindOf = ({ args }: Pick<Step, 'args'>): string => args.slice(0, 2).join(' ');

/** Commands that change nothing. */
const looks: ReadonlySet<string> = new Set(['status']);

/** The commands in a hint, without questions. */
function commandsIn(hint: string): string[][] {
  return [...hint.matchAll(/quorate ((?:[\w-]+ ?)+)/g)].map(([, text = '']) => {
    const args = text.trim().split(' ');
    return args[0] === 'database' && args[1] === 'delete' ? [...args, '--yes'] : args;
  });
}
