/** Creates findings: the lines of a status report, each with a level of severity, a text, and a hint that says what to do. */
import type { Finding } from '../../../proto/interface.ts';
import { type Condition, severities } from './condition.ts';

const levelBySeverity: Readonly<Record<number, string>> = {
  [severities.broken]: 'broken',
  [severities.atRisk]: 'at-risk',
  [severities.busy]: 'busy',
  [severities.fine]: 'fine',
};

/** Creates a finding, one line of a status report, that names no databases. */
export function finding(level: string, text: string, hint = ''): Finding {
  return { level, text, hint, databases: [], count: 0 };
}

/** Converts the condition of a database into a finding. */
export function findingOf({ severity, text, hint }: Condition): Finding {
  return finding(levelBySeverity[severity] ?? '', text, hint);
}
