/** Programs that have their node inside: the page docs/bucket.md, a rolling deployment of its program, and the library. */
import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { copyFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { Quorate } from '../../src/embedded/interface.ts';
import { nullLogger } from '../../src/runtime/interface.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { type Block, makeCommonJs, readPage, Sandbox } from '../docs-page.ts';
import { BucketFixture } from './bucket-fixture.ts';

const skip = s3ServerMissing;

function blockOf(blocks: readonly Block[], language: string): string {
  return blocks.find((block) => block.language === language)?.text ?? '';
}

function newProject(t: TestContext, program: string): Sandbox {
  const sandbox = new Sandbox(t);
  sandbox.addPackages();
  writeFileSync(path.join(sandbox.root, 'app.ts'), program);
  return sandbox;
}

test('docs/bucket.md takes a program with its data to a container without a volume', { skip }, async (t) => {
  const { s3 } = await BucketFixture.open(t);
  await s3.client.createBucket({ Bucket: 'my-bucket' });
  const { blocks } = await readPage('bucket.md');
  const project = newProject(t, blockOf(blocks, 'ts'));
  makeCommonJs(project.root);
  // The page calls `npx --no quorate`.
  project.addProgram('npx', 'shift; exec "$@"');
  const env = project.environment({ AWS_ENDPOINT_URL_S3: s3.endpoint });
  {
    using existing = new DatabaseSync(path.join(project.root, 'app.db'));
    existing.exec("CREATE TABLE note (text); INSERT INTO note VALUES ('from before')");
  }
  let running: ChildProcess | undefined;
  for (const { marks, text } of blocks.filter(({ language }) => language === 'sh')) {
    if (marks.includes('killed') || marks.includes('stopped')) {
      await project.stop(running as ChildProcess, marks.includes('killed') ? 'SIGKILL' : 'SIGINT');
    }
    if (marks.includes('background')) {
      running = await project.start(text, env);
    } else if (text.includes('quorate restore')) {
      assert.match(project.run(text, env), /restored/);
    } else {
      assert.equal(project.run(text, env), /# (visit \d+\n)/.exec(text)?.[1] ?? '');
    }
  }
  await project.stop(running as ChildProcess);

  // The container has only what its image copies.
  const image = blockOf(blocks, 'dockerfile');
  const container = newProject(t, '');
  for (const file of /^COPY (app.*) \.\/$/m.exec(image)?.[1]?.split(' ') ?? []) {
    copyFileSync(path.join(project.root, file), path.join(container.root, file));
  }
  const inContainer = container.environment({ AWS_ENDPOINT_URL_S3: s3.endpoint });
  await container.start(JSON.parse(/^CMD (.*)$/m.exec(image)?.[1] ?? '').join(' '), inContainer);
  assert.equal(container.run(blocks.findLast(({ language }) => language === 'sh')?.text ?? '', env), 'visit 4\n');
  const read = `import Database from 'quorate/better-sqlite3';
    console.log(new Database('app.db', { readonly: true }).prepare('SELECT text FROM note').pluck().get())`;
  assert.equal(container.run(`node --input-type=module -e "${read}"`, inContainer), 'from before\n');

  const variables = { ...env, QUORATE_COORDINATOR: 'bucket', QUORATE_BACKUP_TO: 's3://my-bucket/two' };
  const twoFiles = "import Database from 'quorate/better-sqlite3'; new Database('a.db'); new Database('b.db')";
  assert.throws(() => project.run(`node --input-type=module -e "${twoFiles}" 2>&1`, variables), {
    stdout: /b\.db and .*a\.db cannot both use s3:/,
  });
});

test('no request fails in rolling deployments of that program', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const start = async () => {
    const { blocks } = await readPage('bucket.md');
    const [port] = await findFreePorts('127.0.0.1', [0]);
    const program = blockOf(blocks, 'ts');
    const project = newProject(t, program);
    const settings = { ...JSON.parse(blockOf(blocks, 'json')), 'backup-to': fixture.url, address: '127.0.0.1', port };
    writeFileSync(path.join(project.root, 'app.db-quorate.json'), JSON.stringify(settings));
    const child = await project.start('node app.ts', project.environment({ QUORATE_BUCKET_MUST_EXIST: 'false' }));
    const url = `http://127.0.0.1:${/listen\((\d+)/.exec(program)?.[1]}`;
    return { visit: async () => await (await fetch(url)).text(), stop: () => project.stop(child) };
  };
  const answers: string[] = [];
  let old = await start();
  for (let deployment = 0; deployment < 2; deployment += 1) {
    answers.push(await old.visit());
    const next = await start();
    answers.push(await next.visit(), await old.visit());
    let hasStopped = false;
    const stopping = old.stop().then(() => {
      hasStopped = true;
    });
    while (!hasStopped) {
      answers.push(await next.visit());
    }
    await stopping;
    answers.push(await next.visit());
    old = next;
  }
  assert.deepEqual(
    answers,
    answers.map((_, index) => `visit ${index + 1}\n`),
  );
});

test('an instance of the library hands over to one that cannot reach it, and refuses requests', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const options = { backup: { to: fixture.url }, coordinator: 'bucket', logger: nullLogger } as const;
  const open = (name: string) => Quorate.open({ directory: path.join(fixture.root, name), ...options });
  await using first = await open('first');
  const shop = await first.openOrCreate('shop');
  await shop.run('CREATE TABLE item (id INTEGER PRIMARY KEY)');
  await shop.run('INSERT INTO item VALUES (1)');

  await using second = await open('second');
  const restored = await second.openOrCreate('shop');
  await restored.run('INSERT INTO item VALUES (2)', [], { acks: { kind: 'bucket' } });
  assert.deepEqual(await restored.all('SELECT id FROM item'), [{ id: 1 }, { id: 2 }]);
  const outdated = { code: 'UNAVAILABLE', message: /another instance holds the lease/ };
  assert.throws(() => shop.allSync('SELECT id FROM item'), outdated);
  await assert.rejects(shop.all('SELECT id FROM item', [], { timeoutMs: 60_000 }), outdated);
  await assert.rejects(shop.run('INSERT INTO item VALUES (3)'), outdated);
  await assert.rejects(first.database('shop'), outdated);
  await assert.rejects(Quorate.open({ directory: fixture.root, coordinator: 'bucket' }), /needs both/);
});
