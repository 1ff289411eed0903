/** Runs steps with Actual's API and a mock of its server, and prints the budget. Usage: actual.mjs ARCHIVE STEP… */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import api from '@actual-app/api';

const [archive, ...names] = process.argv.slice(2);
const ok = (data) => JSON.stringify({ status: 'ok', groupId: 'group', data });
const routes = {
  '/account/login': () => ok({ token: 'token' }),
  '/sync/upload-user-file': (body) => {
    writeFileSync(archive, body);
    return ok();
  },
};
// The mock accepts only whole files. Actual keeps its single changes, as it does when it is offline.
const server = createServer(async (request, response) => {
  const answer = routes[request.url]?.(await buffer(request));
  response.writeHead(answer === undefined ? 503 : 200).end(answer ?? 'network-failure');
});
await once(server.listen(0, '127.0.0.1'), 'listening');

const accountId = () => api.getIDByName('accounts', 'Checking');
const payment = (amount) => ({ date: '2026-01-15', amount, payee_name: `Shop ${amount % 7}` });
const steps = {
  // The end of an import uploads the open file.
  create: () =>
    api.runImport('Home', async () => {
      const payments = Array.from({ length: 100 }, (_, index) => payment(-1 - index));
      await api.addTransactions(await api.createAccount({ name: 'Checking' }), payments);
    }),
  load: async () => api.loadBudget((await api.getBudgets())[0].id),
  pay: async () => api.addTransactions(await accountId(), [payment(-1000)]),
  export: async () => writeFileSync(archive, await api.exportBudget()),
  import: () => api.importBudget(archive),
};

const serverURL = `http://127.0.0.1:${server.address().port}`;
await api.init({ dataDir: process.cwd(), serverURL, password: 'secret', verbose: false });
for (const name of names) {
  await steps[name]();
}
const id = await accountId();
const { length } = await api.getTransactions(id, '2026-01-01', '2026-01-31');
const balance = await api.getAccountBalance(id, new Date('2026-02-01'));
await api.shutdown();
server.close();
console.log(JSON.stringify({ count: length, balance }));
