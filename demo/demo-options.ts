import { defaultPort, defineOptions } from '../src/config/interface.ts';

/** Options of `npm start -- …`. */
export const demoOptions = defineOptions('Demo', {
  multi: {
    type: 'boolean',
    default: false,
    help: 'Show multi-primary replication instead: two writable servers, a conflict and its undo.',
  },
  grow: {
    type: 'boolean',
    default: false,
    help: 'Show scaling instead: a fourth node joins, and databases move to it.',
  },
  import: { type: 'path', placeholder: 'FILE', help: 'SQLite file to use instead of the demo store.' },
  dir: {
    type: 'path',
    placeholder: 'DIR',
    help: 'Data folder, kept afterwards (default: a temporary folder).',
  },
  port: {
    type: 'integer',
    default: defaultPort,
    min: 1,
    max: 65_000,
    help: 'gRPC port of the first node; the others use the next ports. Ports in use are replaced by free ones.',
  },
  httpPort: {
    type: 'integer',
    default: 3380,
    min: 1,
    max: 65_000,
    help: 'HTTP port of the first node, in the same way.',
  },
  ordersPerSecond: { type: 'integer', default: 25, min: 1, max: 1_000, help: 'New orders per second.' },
});
