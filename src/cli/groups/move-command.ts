import type { Command } from 'commander';
import { type CoordinatorClient, moveGroups, openCoordinator } from '../../cluster/interface.ts';
import { defineOptions, type OptionValues, option, parseOptions, serverOptions } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { outputOptions } from '../client-options.ts';
import { type CommandContext, describe } from '../command-context.ts';

const moveOptions = {
  ...defineOptions('Coordinators', {
    fromConfig: option.path({ placeholder: 'FILE' }, 'Config file of a server that uses the old coordinator.'),
    toConfig: option.path({ placeholder: 'FILE' }, 'Config file of a server that uses the new coordinator.'),
  }),
  ...outputOptions,
} as const;

export function addMove(group: Command, context: CommandContext): void {
  const command = group
    .command('move')
    .description(
      'Move all groups to another coordinator. They have no primary until their servers are restarted with that one.',
    );
  describe(command, moveOptions, ['group move --from-config old.json --to-config new.json']).action(async () => {
    const { fromConfig, toConfig, json } = context.parse(command, moveOptions).values;
    await using from = await coordinatorOf(context, fromConfig, 'from-config');
    await using to = await coordinatorOf(context, toConfig, 'to-config');
    const { coordinator, bucketLeaseMs } = serverValuesOf(context, toConfig);
    const databases = await moveGroups(from, to, context.runtime, coordinator === 'bucket' ? bucketLeaseMs : undefined);
    context.print(json, { databases }, () => {
      const next = 'Now restart all servers with the new config file. The old coordinator is closed for them.';
      return `moved ${databases.length} groups\n${next}\n`;
    });
  });
}

function serverValuesOf({ runtime }: CommandContext, file: string | undefined): OptionValues<typeof serverOptions> {
  const flags = new Map(file === undefined ? [] : [['config', file]]);
  return parseOptions(serverOptions, { flags, files: runtime.files }).values;
}

/** @throws QuorateError INVALID_ARGUMENT if the file names no coordinator, and those of `openCoordinator` */
async function coordinatorOf(
  context: CommandContext,
  file: string | undefined,
  flag: string,
): Promise<CoordinatorClient> {
  const values = serverValuesOf(context, file);
  const settings = values.coordinator === 'managed' ? { ...values, ...managedMember(values) } : values;
  const coordinator = file === undefined ? undefined : await openCoordinator(settings, context.runtime);
  if (coordinator === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `--${flag} must name a config file with a coordinator`);
  }
  return coordinator;
}

/** How other processes reach the etcd that the server of these options runs. */
function managedMember({
  advertiseAddress = '',
  etcdClientPort,
  tlsCa,
  tlsCert,
  tlsKey,
}: OptionValues<typeof serverOptions>) {
  const host = advertiseAddress.includes(':') ? `[${advertiseAddress}]` : advertiseAddress;
  const files = { etcdCa: tlsCa, etcdCert: tlsCert, etcdKey: tlsKey };
  return { coordinator: 'etcd' as const, etcdEndpoints: `https://${host}:${etcdClientPort}`, ...files };
}
