import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { userJson } from '../../node/interface.ts';
import type { DatabasePermission, User } from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { writeProblems } from '../terminal/output.ts';
import { readPassword } from '../terminal/prompts.ts';
import { renderTable } from '../terminal/text-table.ts';

/** Parses a list such as `read:shop,write:stock`. It may be empty. @throws QuorateError INVALID_ARGUMENT */
export function parsePermissions(text: string): DatabasePermission[] {
  const entries = text === '' ? [] : text.split(',');
  return entries.map((entry) => {
    const [permission = '', database = '', ...rest] = entry.trim().split(':');
    if (permission === '' || database === '' || rest.length > 0) {
      throw new QuorateError('INVALID_ARGUMENT', `invalid permission: ${JSON.stringify(entry)}`, {
        hint: 'Use PERMISSION:DATABASE, such as read:shop or write:*. Separate several with commas.',
      });
    }
    return { permission, database };
  });
}

/** `write shop`, or `write:shop` as in a list. */
function givenPermission([permission = '', database = '']: readonly (string | undefined)[]): DatabasePermission {
  const [listed] = database === '' && permission.includes(':') ? parsePermissions(permission) : [];
  return listed ?? { permission, database };
}

/** Warns of names without a database, which can be mistyped. That is no error, because a user can be created first. */
export async function warnOfMissing(
  { streams }: CommandContext,
  client: NodeClient,
  permissions: readonly DatabasePermission[],
): Promise<void> {
  for (const { database } of permissions.filter((one) => !['', '*'].includes(one.database))) {
    const code = await client.status(database).then(
      () => undefined,
      (error: unknown) => asQuorateError(error).code,
    );
    writeProblems(streams, code === 'DATABASE_NOT_FOUND' ? [`this server has no database ${database}`] : []);
  }
}

/** Formats a permission as `parsePermissions` reads it. */
function permissionText({ permission, database }: DatabasePermission): string {
  return `${permission}:${database}`;
}

const newPasswordOptions = defineOptions('Password', {
  newPassword: option.string(
    { secret: true },
    'New password (default: prompt, or the first line of standard input). Other users of this machine can see flags; prefer the file.',
  ),
});

const createOptions = {
  ...newPasswordOptions,
  ...defineOptions('User', {
    sysadmin: option.boolean({ default: false }, 'Make the user a super-admin, with all permissions on the server.'),
    grant: option.string(
      { placeholder: 'LIST' },
      'Permissions such as read:shop,write:stock, comma-separated or in several flags; * is every database except systemdb.',
    ),
  }),
} as const;

const passwordOptions = {
  ...newPasswordOptions,
  ...defineOptions('Login', {
    currentPassword: option.string(
      { secret: true },
      'Your current password. Required to change your own password, unless you are a super-admin.',
    ),
  }),
} as const;

export function addUserCommands(program: Command, context: CommandContext): void {
  const group = program.command('user').description('Manage users and permissions.');
  addCreate(group, context);
  addList(group, context);
  addPassword(group, context);
  addSimple(group, context, {
    usage: 'activate <user>',
    description: 'Allow a deactivated user to log in again.',
    example: 'user activate ada',
    run: (client, [user = '']) => client.users.setActive(user, true),
  });
  addSimple(group, context, {
    usage: 'deactivate <user>',
    description: 'Deactivate a user, revoke their tokens and close their streams.',
    example: 'user deactivate ada',
    run: (client, [user = '']) => client.users.setActive(user, false),
  });
  addSimple(group, context, {
    usage: 'grant <user> <permission> [database]',
    description: 'Grant read, write, admin or replication on a database (* for all except systemdb), or sysadmin.',
    example: 'user grant ada write shop',
    run: async (client, [user = '', ...given]) => {
      const permission = givenPermission(given);
      const granted = await client.users.grant({ user, ...permission });
      await warnOfMissing(context, client, [permission]);
      return granted;
    },
  });
  addSimple(group, context, {
    usage: 'revoke <user> <permission> [database]',
    description: 'Revoke a permission.',
    example: 'user revoke ada write shop',
    run: (client, [user = '', ...given]) => client.users.revoke({ user, ...givenPermission(given) }),
  });
  addDelete(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group.command('create <user>').description('Create a user with the permissions in --grant.');
  onServer(context, command, createOptions, [
    'user create ada --grant write:shop --new-password-file ./ada-password.txt',
    'user create follower --grant replication:shop',
    'user create root2 --sysadmin',
  ]).run(async ({ client, newPassword, sysadmin, grant, json }, user: string) => {
    const permissions = parsePermissions(grant ?? '');
    const password = newPassword ?? (await readPassword(`New password for ${user}: `));
    printUser(context, json, await client.users.create({ user, password, sysadmin, permissions }));
    await warnOfMissing(context, client, permissions);
  });
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list').description('List users and their permissions.');
  onServer(context, command, {}, ['user list', 'user list --json']).run(async ({ client, json }) => {
    const users = await client.users.list();
    context.print(json, users.map(userJson), () => usersText(users));
  });
}

function addPassword(group: Command, context: CommandContext): void {
  const command = group
    .command('password <user>')
    .description('Change a password and revoke all tokens of the user. Super-admins can change any password.');
  onServer(context, command, passwordOptions, [
    'user password ada --new-password-file ./ada-password.txt',
    'user password me --current-password-file ./old.txt --new-password-file ./new.txt',
  ]).run(async ({ client, newPassword, currentPassword = '', json }, user: string) => {
    const password = newPassword ?? (await readPassword(`New password for ${user}: `));
    await client.users.setPassword({ user, password, currentPassword });
    context.print(json, { user }, () => `changed the password of ${user} and ended all tokens\n`);
  });
}

function addDelete(group: Command, context: CommandContext): void {
  const command = group.command('delete <user>').description('Delete a user with all permissions and tokens.');
  onServer(context, command, {}, ['user delete ada']).run(async ({ client, json }, user: string) => {
    await client.users.delete(user);
    context.print(json, { user, deleted: true }, () => `deleted ${user}\n`);
  });
}

interface SimpleCommand {
  readonly usage: string;
  readonly description: string;
  readonly example: string;
  readonly run: (client: NodeClient, args: readonly (string | undefined)[]) => Promise<User>;
}

/** Adds a command that has no options of its own and prints the changed user. */
function addSimple(group: Command, context: CommandContext, { usage, description, example, run }: SimpleCommand): void {
  const command = group.command(usage).description(description);
  onServer(context, command, {}, [example]).run(async ({ client, json }) => {
    printUser(context, json, await run(client, command.processedArgs as (string | undefined)[]));
  });
}

function printUser(context: CommandContext, json: boolean, user: User): void {
  context.print(json, userJson(user), () => usersText([user]));
}

function usersText(users: readonly User[]): string {
  const rows = users.map(({ user, active, sysadmin, permissions, createdAtMs }) => {
    const held = [...(sysadmin ? ['sysadmin'] : []), ...permissions.map(permissionText)].join(',');
    return [user, active ? 'active' : 'inactive', isoTime(createdAtMs), held];
  });
  return renderTable(['user', 'state', 'created', 'permissions'], rows);
}
