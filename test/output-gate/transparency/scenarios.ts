import { frameworkScenarios } from './framework-scenarios.ts';
import { httpScenarios } from './http-scenarios.ts';
import type { Scenario } from './side.ts';
import { socketScenarios } from './socket-scenarios.ts';

/** All scenarios by name. Each seed plays each of them once. */
export const scenarios: Record<string, Scenario> = { ...socketScenarios, ...httpScenarios, ...frameworkScenarios };
