// Finds a Node that can run Quorate. Runs on any Node >= 20, without packages.
import { accessSync, constants, readFileSync, statSync } from 'node:fs';
import path from 'node:path';

/**
 * The oldest version on which Quorate starts, so that existing deployments can upgrade Quorate before Node. Its node:sqlite is the first
 * with all necessary features, which came to the line of 25 only later.
 */
export const minimumNode = '24.15.0';

/** The version that the package requires and that messages tell users to install. */
export const requiredNode = '26.1';

/** src/sqlite/files/database-file.ts has the same words. */
export const neededNode = `Node ${requiredNode} or newer`;

/** Placeholders and incomplete downloads are much smaller. */
const minimumBinaryBytes = 1024 * 1024;

/** Whether a version such as `v26.10.0` can run Quorate. */
export function isSuitable(version) {
  const [major, minor] = version.replace(/^v/, '').split('.').map(Number);
  const [neededMajor, neededMinor] = minimumNode.split('.').map(Number);
  const isNewEnough = major > neededMajor || (major === neededMajor && minor >= neededMinor);
  return isNewEnough && (major !== 25 || minor >= 8);
}

/** The npm package with the binary for this platform, as named by the package `node`. */
export function platformPackage() {
  const prefix = process.platform === 'darwin' && process.arch === 'arm64' ? 'node-bin' : 'node';
  return `${prefix}-${process.platform}-${process.arch}`;
}

function isExecutable(file) {
  try {
    accessSync(file, constants.X_OK);
    return statSync(file).size > minimumBinaryBytes;
  } catch {
    return false;
  }
}

function packageVersion(directory) {
  try {
    return JSON.parse(readFileSync(path.join(directory, 'package.json'), 'utf8')).version;
  } catch {
    return undefined;
  }
}

/** Packages in a node_modules folder that may contain a binary. If install scripts are blocked, only the platform package does. */
function candidates(modules) {
  return [
    path.join(modules, 'node'),
    path.join(modules, 'node', 'node_modules', platformPackage()),
    path.join(modules, platformPackage()),
  ];
}

/** The path of a suitable Node in the node_modules of `start` or a parent folder; undefined if there is none. */
export function findPinnedNode(start) {
  for (let directory = start; ; directory = path.dirname(directory)) {
    for (const candidate of candidates(path.join(directory, 'node_modules'))) {
      const version = packageVersion(candidate);
      const binary = path.join(candidate, 'bin', 'node');
      if (version !== undefined && isSuitable(version) && isExecutable(binary)) {
        return binary;
      }
    }
    if (path.dirname(directory) === directory) {
      return undefined;
    }
  }
}
