import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import { siblingModule } from '../../runtime/interface.ts';
import type { WriterHost } from './writer-host.ts';

/**
 * Starts a `WriterHost`, which runs the writers of databases on this thread. Its module is loaded only now, so that an application that
 * only reads does not load the write path.
 */
export function loadWriterHost(...parameters: ConstructorParameters<typeof WriterHost>): WriterHost {
  const load = createRequire(import.meta.url);
  const loaded = load(
    fileURLToPath(siblingModule('writer-host', import.meta.url)),
  ) as typeof import('./writer-host.ts');
  return new loaded.WriterHost(...parameters);
}
