import type { Command } from 'commander';
import type { Decision, Vote } from '../../cluster/interface.ts';
import { defineOptions, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe, onServer } from '../command-context.ts';
import { awaitCoordinator } from '../coordinator-wait.ts';
import { parseDate } from '../terminal/moment.ts';
import { confirmationOptions, confirmByName } from '../terminal/prompts.ts';
import { renderTable } from '../terminal/text-table.ts';

/** How far ahead a switchover can be scheduled, in milliseconds. */
const maxWaitMs = 7 * 86_400_000;

const targetOptions = defineOptions('Target', {
  to: option.string({ placeholder: 'NODE' }, 'Name or ID of the member that becomes primary.'),
});

const switchoverOptions = {
  ...targetOptions,
  ...defineOptions('Switchover', {
    dryRun: option.boolean({ default: false }, 'Only check whether the switchover is possible.'),
    at: option.string(
      { placeholder: 'TIME' },
      'Start time, such as 2026-01-31T02:00:00Z. The command waits until then.',
    ),
  }),
  ...clientOptions,
} as const;

const failoverOptions = {
  ...targetOptions,
  ...defineOptions('Failover', {
    force: option.boolean({ default: false }, 'Fail over even if acknowledged transactions may be lost.'),
    dryRun: option.boolean({ default: false }, 'Only check whether the failover is possible and what may be lost.'),
  }),
  ...confirmationOptions,
} as const;

const recoveryNote = 'Lost transactions are saved to a file if a member that has them returns.';

export function addFailoverCommands(program: Command, context: CommandContext): void {
  addSwitchover(program, context);
  addFailover(program, context);
  const explain = program.command('explain').description('Explain the last failover decision.');
  addExplain(explain, context);
}

function addSwitchover(program: Command, context: CommandContext): void {
  const command = program
    .command('switchover <database>')
    .description('Move the primary role to another member without losing writes.');
  describe(command, switchoverOptions, ['switchover shop --to node2', 'switchover shop --to node2 --dry-run']).action(
    async (database: string) => {
      const { values } = context.parse(command, switchoverOptions);
      const { json, to, dryRun, at } = values;
      await until(context, at);
      // The saved token may be a new one by then.
      using client = context.connect(values);
      const report = await client.groups.switchover({ database, to: required(to), dryRun });
      context.print(json, report, () =>
        dryRun
          ? `${report.to} can take over from ${report.from}; it is ${report.lag} transactions behind\n`
          : `${report.to} is primary of ${database}; writes paused for ${report.pauseMs} ms\n`,
      );
    },
  );
}

function addFailover(program: Command, context: CommandContext): void {
  const command = program
    .command('failover <database>')
    .description('Make a member primary after the old primary failed. Refused if acknowledged writes could be lost.');
  onServer(context, command, failoverOptions, [
    'failover shop --to node2',
    'failover shop --to node2 --force --yes',
  ]).run(async ({ client, json, to, force, dryRun, yes }, database: string) => {
    const target = required(to);
    const attempt = async (isDry: boolean) =>
      JSON.parse(await client.groups.failover({ database, to: target, force, dryRun: isDry })) as Decision;
    if (force && !yes && !dryRun) {
      const preview = await attempt(true);
      if (preview.refusal === undefined) {
        await confirmByName(`${lossText(preview)} ${recoveryNote}`, database);
      }
    }
    const decision = await attempt(dryRun);
    const loss = dryRun && decision.refusal === undefined ? `${lossText(decision)}\n` : '';
    context.print(json, decision, () => explainDecision(decision) + loss);
    if (decision.refusal !== undefined) {
      throw new QuorateError('WRONG_ROLE', `${target} did not become primary: ${decision.refusal.message}`, {
        hint:
          decision.refusal.rule === 'answers'
            ? 'Restart the missing members. To continue without them and risk losing committed transactions, pass --force.'
            : '',
        details: { rule: decision.refusal.rule },
      });
    }
  });
}

function addExplain(explain: Command, context: CommandContext): void {
  const command = explain
    .command('failover <database>')
    .description('Show the last elections of a group: which members answered, and the decision.');
  const options = defineOptions('Explain', {
    last: option.integer(
      { min: 1, max: 20 },
      'Number of elections to show (default: the last one that made a primary, and the latest refused attempt since then).',
    ),
  });
  onServer(context, command, options, ['explain failover shop', 'explain failover shop --last 5 --json']).run(
    async ({ client, json, last }, database: string) => {
      const texts = await awaitCoordinator(context, { json }, () => client.groups.explain(database));
      const all = texts.map((text) => JSON.parse(text) as Decision);
      const decisions = last === undefined ? latestDecisions(all) : all.slice(0, last);
      context.print(json, decisions, () =>
        decisions.length === 0 ? `no elections for ${database}\n` : decisions.map(explainDecision).join('\n'),
      );
    },
  );
}

function required(to: string | undefined): string {
  if (to === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', '--to is missing', {
      hint: 'Use --to NODE to name the new primary. List the members with: quorate group list',
    });
  }
  return to;
}

/** Waits until the time in `--at`. @throws QuorateError INVALID_ARGUMENT */
async function until({ runtime, streams }: CommandContext, at: string | undefined): Promise<void> {
  const nowMs = runtime.clock.nowMs();
  const atMs = at === undefined ? 0 : parseDate('at', at, { nowMs, expected: 'future' });
  const waitMs = (atMs ?? Infinity) - nowMs;
  if (atMs === undefined || waitMs > maxWaitMs) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid --at: ${at}`, {
      hint: `Use a time within the next ${maxWaitMs / 86_400_000} days, such as 2026-01-31T02:00:00Z or "tomorrow 02:00" (local time).`,
    });
  }
  if (waitMs > 0) {
    streams.err(`waiting until ${isoTime(atMs)}\n`);
    await runtime.timers.sleep(waitMs);
  }
}

/** The last election that made a primary, and the latest refused attempt since then. @param all newest first */
export function latestDecisions(all: readonly Decision[]): readonly Decision[] {
  const [latest] = all;
  const made = all.find(({ refusal }) => refusal === undefined);
  return [...new Set([made, latest])].filter((decision) => decision !== undefined);
}

/** Explains an election. */
function explainDecision(decision: Decision): string {
  const { database, kind, candidate, atMs, numbers, votes, term, refusal, timings } = decision;
  const outcome =
    refusal === undefined
      ? term === undefined
        ? 'can become primary'
        : `became primary of term ${term}`
      : `did not become primary (${refusal.rule}): ${refusal.message}`;
  const { dataMembers, holders, answers } = numbers;
  const lines = [
    `${isoTime(atMs)} ${database}: ${candidate} ${outcome}`,
    `type: ${kind}; ${silenceText(decision)}`,
    `members with data: ${dataMembers}; acknowledged writes are on at least ${holders}, so ${answers} must answer`,
    // An election without a new primary has lost nothing.
    ...(refusal === undefined || decision.mayLose > 0 ? [riskText(decision)] : []),
    `duration: ${Object.entries(timings)
      .map(([step, ms]) => `${step} ${ms} ms`)
      .join(', ')}`,
  ];
  const table =
    votes.length === 0 ? '' : renderTable(['member', 'log position', 'promised', 'answer'], votes.map(voteRow));
  return `${lines.join('\n')}\n${table}`;
}

function riskText({ mayLose, isLossUnknown }: Decision): string {
  if (mayLose > 0) {
    return `possible data loss: ${mayLose} transactions of the old primary are on no member that answered`;
  }
  return isLossUnknown ? 'possible data loss: too few members answered to tell how much' : 'no known data loss';
}

function silenceText({ previousTerm, silentMs, resigned }: Decision): string {
  return resigned === true
    ? `the primary of term ${previousTerm} had given up the role`
    : `no heartbeat from the primary of term ${previousTerm} for ${silentMs} ms`;
}

/** What a forced failover may lose, according to a dry run. */
function lossText({ numbers, answered, mayLose }: Decision): string {
  const { dataMembers, answers } = numbers;
  const count = `${answered} of ${dataMembers} members with data ${answered === 1 ? 'is' : 'are'} reachable`;
  const known =
    mayLose === 0 ? '' : ` At its last heartbeat, the old primary had ${mayLose} transactions that they do not have.`;
  return answered >= answers
    ? `${count}: no acknowledged transaction will be lost.`
    : `Only ${count}, but a safe failover needs ${answers}. Acknowledged transactions that only the others have will be lost.${known}`;
}

function voteRow({ name, position, promised, answer }: Vote): string[] {
  const end = position === undefined ? '' : `${position.term}/${position.txId}`;
  const vote = promised === undefined ? '' : promised ? 'yes' : 'no';
  return [name, end, vote, answer];
}
