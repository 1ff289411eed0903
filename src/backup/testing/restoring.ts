/**
 * A process that restores a backup until it is killed: one object cannot be read. Prints the progress as lines of JSON.
 * Arguments: file with the objects, folder, a part of the key of the object.
 */

import { readFileSync } from 'node:fs';
import { deserialize } from 'node:v8';
import { defaultDatabaseLimits } from '../../config/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { BackupReader } from '../backup-reader.ts';
import { restoreDatabase } from '../restore.ts';
import { MemoryStore } from './memory-store.ts';

const [objects = '', directory = '', missing = ''] = process.argv.slice(2);
const store = new MemoryStore(deserialize(readFileSync(objects)));
const backup = await BackupReader.open(store, 'shop');
store.onRead = (key) => (key.includes(missing) ? new Promise(() => {}) : undefined);
await restoreDatabase({
  backup,
  point: { kind: 'latest' },
  context: {
    runtime: createNodeRuntime(),
    name: 'shop',
    directory: `${directory}/restored`,
    origin: 1n,
    limits: defaultDatabaseLimits,
  },
  workDirectory: `${directory}/work`,
  onProgress: (progress) => process.stdout.write(`${JSON.stringify(progress)}\n`),
});
