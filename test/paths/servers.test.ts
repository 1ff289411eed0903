import { testPaths } from './suite.ts';

testPaths(['client', 'hrana-http', 'hrana-ws'], 3);
