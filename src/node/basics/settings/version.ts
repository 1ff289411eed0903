/** The versions of Quorate, Node.js and SQLite that this node runs, which it reports in its status and to other nodes. */
import type { NodeVersions } from '../../../proto/interface.ts';
import { sqliteVersion } from '../../../sqlite/interface.ts';

/** Version of this package; a test checks that package.json has the same. */
export const version = '0.4.0';

/** Defined by scripts/bundle.ts. */
declare const buildCommit: string | undefined;

/** The Git commit of this build, with `-dirty` for uncommitted changes; undefined if it is unknown, as when the sources run directly. */
export const commit = typeof buildCommit === 'string' ? buildCommit : undefined;

/** What this node runs. */
export const versions: NodeVersions = { quorate: version, node: process.versions.node, sqlite: sqliteVersion };
