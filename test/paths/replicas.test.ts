import { testPaths } from './suite.ts';

testPaths(['adapter-replica', 'library-replica'], 3);
