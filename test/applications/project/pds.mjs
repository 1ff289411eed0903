/** Bluesky's PDS with a mock of the PLC directory. It prints its address, and stops at the end of its input. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json, text } from 'node:stream/consumers';
import { PDS } from '@atproto/pds';
import { formatDidDoc } from '@did-plc/lib';

const documents = new Map();
const plc = createServer(async (request, response) => {
  const did = decodeURIComponent(request.url.slice(1));
  if (request.method === 'POST') {
    documents.set(did, formatDidDoc({ did, ...(await json(request)) }));
  }
  response.writeHead(documents.has(did) ? 200 : 404, { 'content-type': 'application/json' });
  response.end(JSON.stringify(documents.get(did) ?? {}));
});
await once(plc.listen(0, '127.0.0.1'), 'listening');

// Only the PLC directory has a public default. Crawlers, the AppView, moderation and mail are off unless they are set.
const pds = await PDS.fromEnv({
  didPlcUrl: `http://127.0.0.1:${plc.address().port}`,
  dataDirectory: process.cwd(),
  blobstoreDiskLocation: 'blobs',
  // The PDS otherwise demands HTTPS and public addresses.
  devMode: true,
  inviteRequired: false,
  adminPassword: 'secret',
  jwtSecret: 'secret',
  plcRotationKeyK256PrivateKeyHex: '01'.repeat(32),
});

// `pds.start()` does the same, but listens on all interfaces.
await pds.ctx.sequencer.start();
const server = pds.app.listen(0, '127.0.0.1');
server.keepAliveTimeout = 90_000;
await once(server, 'listening');
console.log(`http://127.0.0.1:${server.address().port}`);

await text(process.stdin);
server.close();
plc.close();
await pds.destroy();
