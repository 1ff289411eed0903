import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after } from 'node:test';
import { pathToFileURL } from 'node:url';
import { testContract } from './contract.ts';
import { coordinatorSettings } from './settings.ts';

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-bucket-'));
after(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));

// A folder has the same conditional writes as a bucket. `test/bucket` uses an S3 server.
testContract({
  name: 'bucket',
  settings: () => coordinatorSettings({ coordinator: 'bucket', backupTo: pathToFileURL(folder).href }),
});
