/** What other programs do to an application file. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { backup, DatabaseSync } from 'node:sqlite';
import { insert, selectNotes, usePlain } from '../workplace.ts';
import { type FileState, type Setup, type World, withNote } from './world.ts';

/** What an act leaves in the file. It `continues` if it descends from the newest state. */
export interface Change {
  readonly notes: string;
  readonly continues: boolean;
  /** Whether it is the state of the last checkpoint, to which the WAL or the log of an unclosed file adds the later transactions. */
  readonly isLastCheckpoint?: boolean;
}

export interface Act {
  readonly isPossible?: (world: World, state: FileState) => boolean;
  /** The state in which it is most dangerous. In these setups, no seed may miss that. */
  readonly fixedStates?: Partial<Record<Setup, FileState>>;
  /** Whether it goes around SQLite, so that a file which was not closed may be refused. */
  readonly bypassesSqlite?: boolean;
  /** Returns nothing if the content stays as it is. @param held what stays open until the application has written again */
  readonly run: (world: World, held: DisposableStack) => Promise<Change | undefined> | Change | undefined;
}

const shell = (file: string, command: string) =>
  execFileSync('sqlite3', ['-cmd', '.timeout 60000', file, command], { encoding: 'utf8' }).trim();

async function copyPages(from: string, to: string): Promise<string> {
  using source = new DatabaseSync(from, { timeout: 60_000 });
  await backup(source, to);
  return to;
}

async function runScript({ place }: World, code: string, env: Record<string, string> = {}): Promise<string> {
  const { stdout, stderr, end } = await place.run(code, { env });
  assert.equal(end, 0, stderr);
  return stdout;
}

const printNotes = (file: string, options = '{}') =>
  `const db = new Database('${file}', ${options}); console.log(db.prepare("${selectNotes}").pluck().get()); db.close()`;

const edited = ({ notes }: World): Change => ({ notes: withNote(notes, 'outside'), continues: true });
const replacedBy = (notes: string): Change => ({ notes, continues: false });

const harmless = (run: (world: World, held: DisposableStack) => unknown): Act => ({
  run: async (world, held) => void (await run(world, held)),
});

export const acts: Readonly<Record<string, Act>> = {
  'the shell reads': {
    fixedStates: { alone: 'killed in chunks' },
    ...harmless(({ file, notes }) => assert.equal(shell(file, selectNotes), notes)),
  },
  'the shell checkpoints': harmless(({ file }) => shell(file, 'PRAGMA wal_checkpoint(TRUNCATE)')),
  'a viewer keeps a read transaction open': harmless(({ file }, held) =>
    held.use(new DatabaseSync(file, { timeout: 60_000 })).exec(`BEGIN; ${selectNotes}`),
  ),
  'a driver makes a backup': harmless(async (world) =>
    assert.equal(usePlain(await copyPages(world.file, world.newPath())), world.notes),
  ),
  'a script makes a backup through Quorate': harmless(async (world) => {
    const copy = world.newPath();
    await runScript(world, `const db = new Database('${world.file}'); await db.backup('${copy}'); db.close()`);
    assert.equal(usePlain(copy), world.notes);
  }),
  'a script reads through a link': harmless(async (world) => {
    const link = world.newPath();
    fs.symlinkSync(world.file, link);
    assert.equal(await runScript(world, printNotes(link, '{ readonly: true }')), world.notes);
  }),
  'a script writes through Quorate to the real path': {
    fixedStates: { link: 'open' },
    ...harmless(async (world) => {
      await runScript(world, `new Database('${world.file}').exec("${insert('script')}").close()`);
      world.notes = withNote(world.notes, 'script');
    }),
  },
  'the program reads its file as bytes, which ends its locks, and then the shell reads': {
    isPossible: (_world, state) => state === 'open',
    ...harmless(async ({ app, file }) => {
      await app.run(`fs.readFileSync('${file}').length`);
      shell(file, selectNotes);
    }),
  },
  'a hard link is made and removed': harmless(({ file }) => {
    fs.linkSync(file, `${file}.link`);
    fs.rmSync(`${file}.link`);
  }),
  'the file is renamed and renamed back': harmless(({ file }) => {
    fs.renameSync(file, `${file}.away`);
    fs.renameSync(`${file}.away`, file);
  }),
  "a script reads another program's open file": harmless(async (world) => {
    const other = world.newPath();
    using owner = new DatabaseSync(other);
    owner.exec(`PRAGMA page_size = 1024; PRAGMA journal_mode = WAL; ${insert('a')}`);
    await runScript(world, printNotes(other, '{ readonly: true }'), { QUORATE_BACKUP_TO: `file://${world.newPath()}` });
    owner.exec(insert('b'));
    assert.equal(shell(other, selectNotes), 'a,b');
  }),
  'the folder is away during one start': {
    isPossible: ({ setup }, state) => setup === 'root' && state === 'exited',
    ...harmless(async (world) => {
      const away = world.newPath();
      const start = () => world.app.run("new Database('data/main.db').close(); process.exit(0)");
      fs.renameSync(path.dirname(world.file), away);
      await start();
      fs.renameSync(away, path.dirname(world.file));
      await start();
      assert.equal(await world.restore(), world.notes);
    }),
  },
  'a staging copy is migrated and used': {
    isPossible: ({ setup }, state) => setup === 'alone' && state === 'exited',
    ...harmless(async (world) => {
      const staging = path.join(world.newPath(), 'app.db');
      fs.cpSync(path.dirname(world.file), path.dirname(staging), { recursive: true });
      await world.write();
      await world.checkCopies();
      const job = `new Database('${staging}').exec("${insert('test')}; ${insert('test')}").close()`;
      assert.match((await world.place.run(job)).stderr, /backup/);
      usePlain(staging, insert('migrated'));
      assert.match((await world.place.run(job)).stderr, /backup/);
    }),
  },
  'the shell writes': {
    run: (world) => {
      shell(world.file, insert('outside'));
      return edited(world);
    },
  },
  'a tool writes, checkpoints, and rolls another write back': {
    run: (world) => {
      const spill = 'PRAGMA cache_size = 1; BEGIN; INSERT INTO load VALUES (zeroblob(1000000)); ROLLBACK';
      usePlain(world.file, `${insert('outside')}; PRAGMA wal_checkpoint(RESTART); ${spill}`);
      return edited(world);
    },
  },
  'the shell writes, and a script of another user opens the file': {
    isPossible: (_world, state) => state !== 'open',
    run: async (world) => {
      shell(world.file, insert('outside'));
      await runScript(world, printNotes(world.file));
      return edited(world);
    },
  },
  'the shell vacuums': {
    run: ({ file, notes }) => {
      shell(file, 'VACUUM');
      return replacedBy(notes);
    },
  },
  'the shell restores an older copy': {
    run: ({ file, older }) => {
      shell(file, `.restore ${older.file}`);
      return { ...replacedBy(older.notes), isLastCheckpoint: true };
    },
  },
  'a driver restores an edited copy': {
    fixedStates: { alone: 'open' },
    run: async (world) => {
      const copy = await copyPages(world.file, world.newPath());
      usePlain(copy, insert('outside'));
      await copyPages(copy, world.file);
      return edited(world);
    },
  },
  'an older copy overwrites the file': {
    fixedStates: { alone: 'exited' },
    bypassesSqlite: true,
    run: (world) => {
      world.copy(world.older.file, world.file);
      return { ...replacedBy(world.older.notes), isLastCheckpoint: true };
    },
  },
  'a foreign file is renamed to its path': {
    bypassesSqlite: true,
    run: (world) => {
      const foreign = `${world.file}.new`;
      usePlain(foreign, insert('foreign'));
      world.giveToUser(foreign);
      fs.renameSync(foreign, world.file);
      return replacedBy('foreign');
    },
  },
  'the file is truncated': {
    fixedStates: { replica: 'exited' },
    bypassesSqlite: true,
    run: ({ file }) => {
      fs.truncateSync(file);
      return replacedBy('');
    },
  },
  'the file is deleted': {
    bypassesSqlite: true,
    run: ({ file }) => {
      fs.rmSync(file);
      return replacedBy('');
    },
  },
};
