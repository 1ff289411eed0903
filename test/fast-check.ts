import * as fc from 'fast-check';
import { firstSeed } from './seeds.ts';

fc.configureGlobal({ seed: firstSeed });

export { fc };
