import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { tokenJson } from '../../node/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { renderTable } from '../terminal/text-table.ts';
import { parsePermissions, warnOfMissing } from './user-commands.ts';

const createOptions = defineOptions('Token', {
  user: option.string({ placeholder: 'USER' }, 'User of the token (default: you).'),
  name: option.string({ placeholder: 'TEXT' }, 'Label for the token, shown by "quorate token list".'),
  scope: option.string(
    { placeholder: 'LIST' },
    'Limit the token to these permissions, such as read:shop,write:stock (default: all permissions of its user).',
  ),
  ttlMs: option.duration(
    { min: 1_000, max: Number.MAX_SAFE_INTEGER },
    'Lifetime of the token (default: the same as for a login).',
  ),
});

const revokeOptions = defineOptions('Token', {
  user: option.string({ placeholder: 'USER' }, 'Revoke all tokens of this user, including logins.'),
});

const rotateOptions = defineOptions('Keys', {
  revokeOld: option.boolean({ default: false }, 'Also revoke all existing tokens, including logins.'),
});

export function addTokenCommands(program: Command, context: CommandContext): void {
  const group = program.command('token').description('Manage tokens for programs, and the keys that sign them.');
  addCreate(group, context);
  addList(group, context);
  addRevoke(group, context);
  addRotate(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group.command('create').description('Create a token and print it. It cannot be shown again.');
  onServer(context, command, createOptions, [
    'token create --name reports --scope read:shop --ttl 30d',
    'token create --user metrics --ttl 365d --json',
  ]).run(async ({ client, user = '', name, scope = '', ttlMs = 0, json }) => {
    const permissions = parsePermissions(scope);
    const created = await client.users.createToken({ user, scope: permissions, ttlMs, name });
    await warnOfMissing(context, client, permissions);
    const expiresAt = isoTime(created.expiresAtMs);
    // Standard output gets only the token, so that it can be piped.
    context.streams.err(json ? '' : `token ${created.id}, valid until ${expiresAt}:\n`);
    context.print(json, tokenJson(created), () => `${created.token}\n`);
  });
}

function addList(group: Command, context: CommandContext): void {
  const command = group
    .command('list')
    .description(
      'List the valid tokens, and the logins that a server has seen since it was started, with their last use there.',
    );
  onServer(context, command, {}, ['token list', 'token list --json']).run(async ({ client, json }) => {
    const tokens = await client.users.listTokens();
    context.print(json, tokens, () =>
      renderTable(
        ['user', 'last used', 'expires', 'permissions', 'id', 'name', 'used from'],
        tokens.map(({ user, lastUsedAtMs, expiresAtMs, scope, name, address, id }) => [
          user,
          lastUsedAtMs === 0 ? 'not seen' : isoTime(lastUsedAtMs),
          isoTime(expiresAtMs),
          scope.length === 0 ? 'all' : scope.map(({ permission, database }) => `${permission}:${database}`).join(','),
          id,
          name,
          address,
        ]),
      ),
    );
  });
}

function addRevoke(group: Command, context: CommandContext): void {
  const command = group.command('revoke [id]').description('Revoke one token by its ID, or all tokens of a user.');
  onServer(context, command, revokeOptions, [
    'token revoke 1b9d6bcd-bbfd-4b2d-9b5d-ab8dfbbd4bed',
    'token revoke --user ada',
  ]).run(async ({ client, user, json }, id: string | undefined) => {
    if ((id === undefined) === (user === undefined)) {
      throw new QuorateError('INVALID_ARGUMENT', 'specify either a token ID or --user', {
        hint: 'The ID was printed with the token. It is also the field "jti" in the token.',
      });
    }
    if (id === undefined) {
      await client.users.revokeTokens(user ?? '');
    } else {
      await client.users.revokeToken(id);
    }
    context.print(json, { id, user, revoked: true }, () => `revoked ${id ?? `all tokens of ${user}`}\n`);
  });
}

function addRotate(group: Command, context: CommandContext): void {
  const command = group
    .command('rotate-keys')
    .description('Sign new tokens with a new key. Existing tokens stay valid until they expire.');
  onServer(context, command, rotateOptions, ['token rotate-keys', 'token rotate-keys --revoke-old']).run(
    async ({ client, revokeOld, json }) => {
      const keyId = await client.users.rotateKeys(revokeOld);
      context.print(json, { keyId, revokeOld }, () => `new tokens are signed with key ${keyId}\n`);
    },
  );
}
