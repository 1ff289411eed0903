import { testPaths } from './suite.ts';

testPaths(['library-member', 'library-member-second-process'], 3);
