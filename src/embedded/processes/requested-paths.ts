/** Keeps a node that runs as root from using a path for a process whose user could not use that path. */
import path from 'node:path';
import { ownFileOf } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { mayUserRead, mayUserWrite, resolveLinks } from '../../runtime/interface.ts';
import type { FileRequest, HostCall, HostCalls } from '../host-messages.ts';

/** A user other than root, and the data directory whose node it has joined. */
export interface RestrictedUser {
  readonly userId: number;
  readonly directory: string;
}

/** Returns the request with the resolved path that was checked. @throws QuorateError PERMISSION_DENIED, IO_ERROR */
export function withPermittedPaths({ userId, directory }: RestrictedUser, call: HostCall, request: unknown): unknown {
  // The node would find the handler of any value that converts to this name.
  switch (String(call)) {
    case 'import':
    case 'export': {
      const given = request as HostCalls['import' | 'export']['request'];
      return { ...given, path: permittedPath(userId, given.path, call === 'import' ? 'read' : 'write') };
    }
    case 'openFile': {
      // A read-only open can write, too: it recovers the file, or fetches it from a primary.
      const given = request as FileRequest;
      const { relativePath, file } = given;
      const registered = relativePath === '' ? ownFileOf(directory) : path.join(directory, '..', relativePath);
      permittedPath(userId, registered ?? file, 'write');
      return { ...given, file: permittedPath(userId, file, 'write') };
    }
    default:
      return request;
  }
}

/** A database file, and those that SQLite and an export use beside it. */
const suffixes = ['', '-journal', '-wal', '-shm', '.part'];

function permittedPath(userId: number, given: string, use: 'read' | 'write'): string {
  const file = resolveLinks(path.resolve(given));
  const mayUse = use === 'read' ? mayUserRead : mayUserWrite;
  if (!suffixes.every((suffix) => mayUse(userId, `${file}${suffix}`))) {
    throw new QuorateError('PERMISSION_DENIED', `root runs this node, and user ${userId} may not ${use} ${given}`, {
      hint: 'Use a path of that user, or stop the process of root.',
    });
  }
  return file;
}
