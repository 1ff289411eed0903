/**
 * Defects that are put into a server on purpose, to see whether random commands notice them. A server has one if it preloads this file
 * with the name of the defect after a question mark.
 */
import { registerHooks } from 'node:module';
import { isMainThread } from 'node:worker_threads';
import { NodeDirectory } from '../../src/node/basics/data-directory/node-directory.ts';
import type { MemberStep } from '../../src/node/topology/membership/member-plan.ts';
import { patch } from '../simulation/mutation-tools.ts';

/** A deleted database is closed, but its files stay. */
function keepFolders(): void {
  patch(NodeDirectory.prototype, 'deleteDatabase', () => () => {});
}

/** A member does nothing where the plan has this step. */
function skip(skipped: MemberStep) {
  return (): void => {
    const plan = '/member-plan.ts';
    const changed = `import { nextMemberStep as next } from './member-plan.ts?original';
      export const nextMemberStep = (input) => { const step = next(input); return step === '${skipped}' ? 'nothing' : step; };`;
    registerHooks({
      load: (url, context, load) =>
        url.endsWith(plan) ? { format: 'module', source: changed, shortCircuit: true } : load(url, context),
    });
  };
}

export const defects = {
  'a deletion that leaves the folder': keepFolders,
  'a member that copies nothing': skip('copy from the primary'),
} as const;

const [, name = ''] = decodeURIComponent(import.meta.url).split('?');
if (isMainThread && Object.hasOwn(defects, name)) {
  defects[name as keyof typeof defects]();
}
