import { testPaths } from './suite.ts';

testPaths(['adapter', 'adapter-memory', 'adapter-second-process', 'library', 'library-second-process'], 8);
