/** Shows where the time of a test run goes. Runs are limited by the processors, so the profile is one of processor time. */
import os from 'node:os';

interface MeasuredFile {
  readonly name: string;
  readonly processorMs: number;
}

/** Number of folders, and of files, that the profile lists. */
const listedEntries = 15;

/** Returns the lines of the profile: the totals, then the folders and the files that took the most processor time. */
export function describeTimeProfile(files: readonly MeasuredFile[], elapsedMs: number): string[] {
  const totalMs = sumOfProcessorMs(files);
  const folders = [...Map.groupBy(files, ({ name }) => folderOf(name))].map(([name, members]) => ({
    name,
    processorMs: sumOfProcessorMs(members),
  }));
  const listLargest = (entries: readonly MeasuredFile[]) =>
    entries
      .toSorted((a, b) => b.processorMs - a.processorMs)
      .slice(0, listedEntries)
      .map(({ name, processorMs }) => {
        const percent = Math.round((100 * processorMs) / totalMs);
        return `${seconds(processorMs).padStart(8)} ${String(percent).padStart(3)} %  ${name}`;
      });
  return [
    `--- ${files.length} files took ${seconds(elapsedMs)} on ${os.availableParallelism()} cores, and ${seconds(totalMs)} of processor time`,
    ...listLargest(folders),
    '--- the files that took most of it',
    ...listLargest(files),
  ];
}

/** The first two levels of a file's folder, such as `test/cluster`. */
function folderOf(name: string): string {
  return name.split('/').slice(0, -1).slice(0, 2).join('/');
}

function sumOfProcessorMs(files: readonly MeasuredFile[]): number {
  return files.reduce((sum, { processorMs }) => sum + processorMs, 0);
}

function seconds(ms: number): string {
  return `${Math.round(ms / 1000)} s`;
}
