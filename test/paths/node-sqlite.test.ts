import { nodeSqlitePaths } from './paths.ts';
import { testPaths } from './suite.ts';

testPaths(nodeSqlitePaths, 4);
