import type { Finding } from '../../proto/interface.ts';
import { type Condition, severities } from './condition.ts';

const levels: Readonly<Record<number, string>> = {
  [severities.broken]: 'broken',
  [severities.atRisk]: 'at-risk',
  [severities.busy]: 'busy',
  [severities.fine]: 'fine',
};

/** A statement that names no databases. */
export function finding(level: string, text: string, hint = ''): Finding {
  return { level, text, hint, databases: [], count: 0 };
}

/** The condition of a database as a statement. */
export function findingOf({ severity, text, hint }: Condition): Finding {
  return finding(levels[severity] ?? '', text, hint);
}
