/** The versions of Quorate, Node.js and SQLite that this node runs, which it reports in its status and to other nodes. */
import type { NodeVersions } from '../../proto/interface.ts';
import { sqliteVersion } from '../../sqlite/interface.ts';

/** Version of this package; a test checks that package.json has the same. */
export const version = '0.2.0';

/** What this node runs. */
export const versions: NodeVersions = { quorate: version, node: process.versions.node, sqlite: sqliteVersion };
