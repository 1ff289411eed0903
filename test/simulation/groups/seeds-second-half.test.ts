/** Of the seeds of groups that every run of the tests goes through one half, so that two processes share them. */
import { testGroupSeeds } from './seed-range.ts';

testGroupSeeds(101, 100);
