import { test } from 'node:test';
import { migrateDatabases } from '../../src/client/interface.ts';
import { addFiles, createUsers, folderWith, requireNames } from '../schema-migrations/folders.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

test('the dashboard counts the databases at each migration, and names those that differ or cannot be read', {
  skip,
}, async (t) => {
  const server = await new ServerFixture(t).start('server');
  const client = await server.client();
  for (const name of ['a', 'b', 'c', 'd', 'e']) {
    await client.createDatabase({ database: `tenant-${name}`, role: '' });
  }
  const login = { nodes: [server.httpUrl], user: 'admin', password: adminPassword };
  const folder = folderWith(t, { '1_users.sql': createUsers });
  await migrateDatabases(login, folder, { databases: 'tenant-*' });
  await migrateDatabases(login, addFiles(folder, { '2_names.sql': requireNames }), {
    databases: 'tenant-*',
    exclude: '*-d',
  });
  await server.execute('tenant-a', 'ALTER TABLE posts ADD extra');
  await client.unloadDatabase('tenant-e');

  const { page } = await new TestBrowser(t).logIn(t, server);
  await page.getByRole('link', { name: 'Databases', exact: true }).click();
  await page.getByRole('link', { name: 'Migrations' }).click();
  await page.getByRole('searchbox', { name: 'Databases' }).fill('Tenant ?');
  await page.getByRole('button', { name: 'Check' }).click();
  await page.getByText(/invalid database name pattern/i).waitFor();
  await page.getByRole('searchbox', { name: 'Databases' }).fill('tenant-*');
  await page.getByRole('button', { name: 'Check' }).click();
  await page.getByRole('row', { name: /^2_names 3 tenant-a ?, tenant-b ?, tenant-c$/ }).waitFor();
  await page.getByRole('row', { name: '1_users 1 tenant-d' }).waitFor();
  await page.getByRole('row', { name: 'tenant-a 2_names has a different table posts' }).waitFor();
  await page.getByRole('alert').filter({ hasText: 'Not counted: tenant-e' }).waitFor();
  await assertAccessible(page);
});
