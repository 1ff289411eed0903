/** Mistakes in calls that must not compile. `npm run typecheck` checks this file; nothing runs it, and it is not part of the page. */
import { usePolled, usePolledNodes } from './hooks.ts';
import { call } from './server.ts';

export async function wrongMethods(): Promise<void> {
  // @ts-expect-error The service has no such method.
  await call('users/listUser', {});
  // @ts-expect-error HTTP has no methods with streams.
  await call('admin/importDatabase', {});
  // @ts-expect-error A login has a path of its own.
  await call('admin/login', {});
}

export async function wrongRequests(): Promise<void> {
  const misspelled = { database: 'shop', helth: true };
  // @ts-expect-error The field has another type.
  await call('users/setActive', { user: 'ada', active: 'no' });
  // @ts-expect-error A variable has an unknown field.
  await call('groups/list', misspelled);
  // @ts-expect-error A spread has an unknown field.
  await call('groups/list', { ...misspelled, health: true });
  // @ts-expect-error An item of a list has an unknown field.
  await call('users/createUser', { user: 'ada', permissions: [misspelled] });
  // @ts-expect-error An item of a list is no message.
  await call('users/createUser', { user: 'ada', permissions: ['read'] });
  // @ts-expect-error A list is expected.
  await call('recovery/compareRows', { database: 'shop', tables: 'orders' });
  // @ts-expect-error A choice is sent as a field like others, here `txId`.
  await call('recovery/compareRows', { database: 'shop', until: { $case: 'txId', value: 1 } });
}

export function useWrongRequests(): void {
  const misspelled = { database: 'shop', helth: true };
  // @ts-expect-error A variable has an unknown field.
  usePolled('groups/list', misspelled, 1);
  // @ts-expect-error A variable has an unknown field.
  usePolledNodes([], 'groups/list', misspelled, 1);
}

export async function wrongAnswers(): Promise<unknown[]> {
  const summary = await call('admin/summary', {});
  const token = await call('users/createToken', {});
  const status = await call('admin/status', {});
  return [
    // @ts-expect-error The message has no such field.
    summary.database,
    // @ts-expect-error The server converts this field to `expiresAt`.
    token.expiresAtMs,
    // @ts-expect-error Bytes arrive as text.
    status.databases[0]?.databaseId.byteLength,
  ];
}
