/** What the docs and examples of earlier versions show, with the package and the servers of this one. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { blocksOf, promisedBy, runPage, Sandbox } from '../docs-page.ts';
import { exampleOutputs } from '../example-outputs.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { releaseMissing, releases, unpackFiles } from './released-version.ts';

const repository = fileURLToPath(new URL('../..', import.meta.url));

/** Pages whose snippets in TypeScript are one program. */
const programPages = ['README.md', 'docs/following-client.md', 'docs/library.md'];

/** Why the commands of other pages cannot run here. */
const elsewhere: Readonly<Record<string, string>> = {
  'docs/bucket.md': 'they need a bucket, and a reader who kills the program between them',
  'docs/change-delivery.md': 'they send to a server of NATS and to a program of the reader',
  'docs/coordinators.md': 'they are parts of commands for three machines with etcd',
  'docs/divergence.md': 'they repair a replica that has other rows than its primary',
  'docs/migrate.md': 'they import files that other databases have written',
  'docs/production.md': 'they need three machines with etcd',
  'docs/snapshots.md': 'one watches a replica until Ctrl-C, the other one forgets a replica that the reader has lost',
};

/** What the examples before e90763ca print. Later ones print the same as today's. */
const earlierOutputs: typeof exampleOutputs = {
  ...exampleOutputs,
  'cache-invalidation': ['<h1>Teapot</h1> 24.5 €', '<h1>Teapot</h1> 19 €'],
  kafka: [
    'Kafka has shop.product 1: {"id":1,"name":"Teapot"}',
    'Kafka has shop.product 2: {"id":2,"name":"Cup"}',
    'Published: shop.product 1, shop.product 2',
  ],
};

/** There is no broker here. */
const fakeKafka = new URL('../changes/fake-kafka.ts', import.meta.url).href;

interface Difference {
  readonly page: string;
  readonly earlier: string;
  readonly today: string;
}

/** What the changelog says to write differently, for the docs of every release. */
const laterBreaks: readonly Difference[] = [
  // A promotion would otherwise apply the mistake that the delay holds back.
  {
    page: 'docs/topologies.md',
    earlier: 'update shop-late --role primary',
    today: 'update shop-late --role primary --replication-delay 0ms',
  },
];

/** What has to be written differently than in the first release. */
const firstDifferences: readonly Difference[] = [
  // The words of the overview have changed. It is for people; scripts use --json.
  { page: 'docs/failover.md', earlier: "grep '2 must answer'", today: "grep 'Writes need 2 of 3'" },
  // Otherwise, whoever may change the upstream could send its password to a server of their own.
  {
    page: 'docs/topologies.md',
    earlier: 'update shop-leaf --port 3323',
    today: 'update shop-leaf --port 3323 --replication-primary-password-file ./password.txt',
  },
];

function applyDifferences(folder: string, differences: readonly Difference[]): void {
  for (const { page, earlier, today } of differences) {
    const file = path.join(folder, page);
    const text = readFileSync(file, 'utf8');
    assert.ok(text.includes(earlier), `${page} has: ${earlier}`);
    writeFileSync(file, text.replace(earlier, today));
  }
}

/** The snippets of a page in a language; `bin/quorate` is how some call the program in a clone. */
function snippetsOf(file: string, language: string): string[] {
  const blocks = existsSync(file) ? blocksOf(readFileSync(file, 'utf8')) : [];
  return blocks
    .filter((block) => block.language === language)
    .map(({ text }) => text.replaceAll('bin/quorate', 'quorate'));
}

/** Whether a page has snippets that are not in today's, which has its own test. */
function hasOthers(folder: string, page: string, language: string): boolean {
  const today = new Set(snippetsOf(path.join(repository, page), language));
  return snippetsOf(path.join(folder, page), language).some((snippet) => !today.has(snippet));
}

interface Program {
  readonly name: string;
  readonly text: string;
  readonly prints: readonly string[];
}

function programsOf(folder: string, outputs: typeof exampleOutputs): Program[] {
  const pages = programPages.filter((page) => hasOthers(folder, page, 'ts'));
  // The applications in the subfolders have tests of their own.
  const examples = globSync('*.ts', { cwd: path.join(folder, 'examples') }).filter((file) => {
    const today = path.join(repository, 'examples', file);
    return (
      !existsSync(today) || readFileSync(today, 'utf8') !== readFileSync(path.join(folder, 'examples', file), 'utf8')
    );
  });
  return [
    ...pages.map((page) => {
      const text = snippetsOf(path.join(folder, page), 'ts').join('\n');
      return { name: path.basename(page, '.md'), text, prints: promisedBy(text) };
    }),
    ...examples.map((file) => {
      const name = path.basename(file, '.ts');
      return {
        name,
        text: readFileSync(path.join(folder, 'examples', file), 'utf8'),
        prints: outputs[name] ?? [],
      };
    }),
  ];
}

/** Compiles and runs programs, each in a folder of its own. */
async function runPrograms(t: TestContext, folder: string, programs: readonly Program[]): Promise<void> {
  const sandbox = new Sandbox(t);
  sandbox.addPackages();
  const helper = 'temporary-folder.ts';
  const files = programs.map(({ name }) => `${name}/${name}.ts`);
  for (const { name, text } of programs) {
    const own = path.join(sandbox.root, name);
    mkdirSync(own);
    writeFileSync(path.join(own, `${name}.ts`), text);
    cpSync(path.join(folder, 'examples', helper), path.join(own, helper));
  }
  const { compilerOptions } = JSON.parse(readFileSync(path.join(repository, 'tsconfig.json'), 'utf8'));
  // Snippets end before they use everything.
  const options = { ...compilerOptions, noUnusedLocals: false };
  writeFileSync(path.join(sandbox.root, 'tsconfig.json'), JSON.stringify({ compilerOptions: options, files }));
  const server = await new ServerFixture(t).start('server');
  const env = sandbox.environment({ QUORATE_NODES: server.httpUrl, QUORATE_PASSWORD: adminPassword });
  sandbox.run('npx tsc -p .', env);
  for (const { name, prints } of programs) {
    const printed = sandbox.run(`cd ${name} && node --import ${fakeKafka} ${name}.ts`, env).trimEnd();
    assert.deepEqual(printed === '' ? [] : printed.split('\n'), prints, name);
  }
}

for (const release of releaseMissing === false ? releases : []) {
  const title = release.slice(0, 8);
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-released-docs-'));
  after(() => rmSync(root, { recursive: true }));
  const folder = path.join(root, 'files');
  unpackFiles(folder, release, ['README.md', 'docs', 'examples']);
  applyDifferences(folder, release === releases[0] ? [...firstDifferences, ...laterBreaks] : laterBreaks);

  const pages = globSync(['README.md', 'docs/*.md'], { cwd: folder });
  for (const page of pages.filter((name) => hasOthers(folder, name, 'sh'))) {
    test(`the commands of ${page} of ${title} work`, { skip: elsewhere[page] ?? false }, async (t) => {
      await runPage(t, page, undefined, folder);
    });
  }

  const programs = programsOf(folder, releases.indexOf(release) >= 2 ? exampleOutputs : earlierOutputs);
  if (programs.length > 0) {
    test(`the programs in the docs of ${title} compile, and print what they did`, (t) =>
      runPrograms(t, folder, programs));
  }
}

if (releaseMissing !== false) {
  test('the docs of earlier versions', { skip: releaseMissing });
}
