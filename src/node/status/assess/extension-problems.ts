/** Warns in status reports when a node lacks the extension that interrupts statements. */
import type { Finding, StatusResponse } from '../../../proto/interface.ts';
import { finding } from './findings.ts';

/** A note if the extension is missing. Reads and writes work without it. */
export function extensionProblems({ missingExtension }: Pick<StatusResponse, 'missingExtension'>): Finding[] {
  if (missingExtension === undefined) {
    return [];
  }
  const text = `long writes cannot always be cancelled, because ${missingExtension} is missing or cannot be loaded`;
  const hint = 'Build the package on this platform with cc installed, and deploy its whole dist folder.';
  return [finding('note', text, hint)];
}
