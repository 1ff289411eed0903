/** Functions and aggregates of a program belong to their connection, and mean the same in reads and writes. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Any, attempt, BothPackages, firstValue } from './both-packages.ts';

const both = new BothPackages();

const inserted = (db: Any, expression: string) =>
  firstValue(db, `INSERT INTO item (name) VALUES (${expression}) RETURNING name`);
const whileWriting = (db: Any, sql: string) => db.transaction(() => firstValue(db, sql)).immediate();

test('no other connection can call a function, also after its own was closed', () =>
  both.compare(({ db, connect }) => {
    const other = connect();
    db.function('tenant', () => 'first');
    db.function('lower', (text: string) => `my ${text}`);
    const uses = (on: Any) =>
      ["lower('A')", 'tenant()'].flatMap((call) => [
        inserted(on, call),
        whileWriting(on, `SELECT ${call} FROM item WHERE 0`),
      ]);
    const seen = [uses(db), uses(other), uses(db)];
    db.close();
    return [seen, uses(other)];
  }));

test('connections have different functions with one name, also with other numbers of arguments', () =>
  both.compare(({ db, connect }) => {
    const second = connect().function('f', (_: unknown) => 'second');
    const third = connect().function('F', { varargs: true }, () => 'third');
    db.function('f', () => 'first');
    return [db, second, third, db, third, second].map((on) => [inserted(on, 'f()'), inserted(on, 'f(1)')]);
  }));

test('a name means the same before and after the first write of a transaction', () =>
  both.compare(({ db }) => {
    db.function('upper', (text: string) => `my ${text}`);
    db.aggregate('product', { start: 1, step: (total: number, n: number) => total * n });
    db.exec('CREATE VIEW summary AS SELECT upper(name) || product(n) FROM item WHERE n = 3');
    const read = () =>
      ['SELECT upper(name) FROM item', 'SELECT product(n) FROM item', 'SELECT * FROM summary'].map((sql) =>
        firstValue(db, sql),
      );
    return db.transaction(() => {
      const before = read();
      db.exec('UPDATE item SET n = n');
      db.function('late', () => 'defined while writing');
      return [before, read(), firstValue(db, 'SELECT late()')];
    })();
  }));

test('a trigger calls the function of the connection that writes', () =>
  both.compare(({ db, connect }) => {
    db.function('author', () => 'Ada');
    db.exec(`
      CREATE TABLE audit (who);
      CREATE TRIGGER note AFTER DELETE ON item BEGIN INSERT INTO audit VALUES (author()); END;
      DELETE FROM item WHERE n = 1`);
    return [attempt(() => connect().exec('DELETE FROM item')), db.prepare('SELECT * FROM audit').all()];
  }));

for (const inMemory of [false, true]) {
  const place = inMemory ? 'in memory' : 'in a file';

  test(`what any part of an aggregate throws reaches the caller, ${place}`, () =>
    both.compare(
      ({ db }) =>
        ['start', 'step', 'inverse', 'result'].map((failing) => {
          const part = (name: string, value: number) => {
            if (name === failing) {
              throw new RangeError(name);
            }
            return value;
          };
          db.aggregate('f', {
            start: () => part('start', 0),
            step: (sum: number, n: number) => part('step', sum + n),
            inverse: (sum: number, n: number) => part('inverse', sum - n),
            result: (sum: number) => part('result', sum),
          });
          return ['f(n)', 'f(n) OVER (ORDER BY n ROWS 0 PRECEDING)'].map((call) => {
            const query = db.prepare(`SELECT ${call} AS sum FROM item`);
            const write = () => db.prepare(`INSERT INTO item (n) SELECT ${call} FROM item`).run();
            return [() => query.get(), () => query.all(), () => [...query.iterate()], write].map(attempt);
          });
        }),
      { inMemory },
    ));

  test(`any value that a function throws reaches the caller, also from inside an aggregate, ${place}`, () =>
    both.compare(
      ({ db }) => {
        db.aggregate('f', { start: 0, step: (sum: number, n: number) => sum + n });
        const seen = [null, 'text', { errcode: 5 }].map((thrown) => {
          db.function('g', (n: number) => {
            if (n === 2) {
              throw thrown;
            }
            return n;
          });
          return [firstValue(db, 'SELECT f(g(n)) FROM item'), inserted(db, '(SELECT f(g(n)) FROM item)')];
        });
        return [seen, firstValue(db, 'SELECT count(*) FROM item')];
      },
      { inMemory },
    ));

  test(`a statement that returns a large integer runs once, ${place}`, () =>
    both.compare(
      ({ db }) => {
        const returned = firstValue(db, 'INSERT INTO item (n) VALUES (9007199254740993) RETURNING n');
        let calls = 0;
        db.function('counted', () => ++calls);
        const row = db.prepare('SELECT counted(), 9007199254740993').raw().get();
        return [returned, row, firstValue(db, 'SELECT count(*) FROM item')];
      },
      { inMemory },
    ));
}

test('nothing that replicas compute themselves depends on a function of the program', () =>
  both.replicated(({ db, connect }) => {
    db.exec('CREATE INDEX by_name ON item (lower(name)); CREATE TABLE other (a)');
    db.function('lower', { deterministic: true }, (text: string) => text.toLowerCase());
    db.function('own', { deterministic: true }, (_: unknown) => 1);
    db.function('typeof', (_: unknown) => 'wrong');
    for (const sql of [
      "INSERT INTO item VALUES (4, 'É')",
      'REINDEX',
      'CREATE INDEX by_own ON other (own(a))',
      'CREATE TABLE checked (a CHECK (own(a)))',
      "ALTER TABLE other ADD b AS (lower('É'))",
    ]) {
      assert.throws(() => db.exec(sql), /replicas do not have the function/, sql);
    }
    assert.throws(() => db.exec('INSERT INTO other VALUES (typeof(1))'), /no such function: typeof in writes/);

    connect().exec("INSERT INTO item VALUES (4, 'É')");
    db.exec("INSERT INTO other VALUES (lower('É')); VACUUM");
    assert.equal(firstValue(db, 'SELECT a FROM other'), 'é');
    assert.equal(connect().pragma('integrity_check', { simple: true }), 'ok');
  }));

test('a replaced function does not reach an index through a generated column', () =>
  both.replicated(({ db }) => {
    db.exec("CREATE TABLE person (name, folded AS (lower(name))); INSERT INTO person VALUES ('Ä')");
    db.function('lower', { deterministic: true }, (text: string) => text.toLowerCase());
    assert.throws(() => db.exec('CREATE INDEX by_folded ON person (folded)'), /replicas do not have the function/);
  }));

test('a replacement that an index would not accept leaves the writer usable', () =>
  both.replicated(({ db, connect }) => {
    db.exec('CREATE UNIQUE INDEX by_name ON item (lower(name)); CREATE TABLE other (a)');
    const replacing = connect().function('lower', (text: string) => text.toLowerCase());
    replacing.exec('INSERT INTO other VALUES (1); BEGIN; CREATE TABLE dropped (a); ROLLBACK');
    assert.throws(() => replacing.exec("INSERT INTO other VALUES (lower('É'))"), /no such function: lower in writes/);
    assert.equal(db.prepare('INSERT INTO other VALUES (2)').run().changes, 1);
  }));

test('the name of a type is no call, and a check uses the function of the connection that writes', () =>
  both.compare(({ db }) => {
    db.exec("CREATE TABLE person (name CHECK (name LIKE 'ä%'))");
    db.function('decimal', (value: unknown) => value);
    db.function('like', { deterministic: true }, (_pattern: string, _text: string) => 1);
    db.exec('CREATE TABLE offer (price decimal(10, 2)); ALTER TABLE offer ADD tax decimal(10, 2)');
    return db.prepare("INSERT INTO person VALUES ('Ä')").run();
  }));

test('the error of a built-in function inside an aggregate reaches its statement, and no other', () =>
  both.replicated(({ db }) => {
    db.exec("CREATE TABLE point (v); INSERT INTO point VALUES ('[1]'), ('[1, 2]')");
    db.aggregate('total_of', { start: 0, step: (total: number, n: number) => total + n });
    const select = "SELECT total_of(vector_distance_l2(v, '[0]')) FROM point";
    assert.throws(() => db.prepare(select).all(), /same length/);
    assert.throws(() => db.prepare(`INSERT INTO point ${select}`).run(), /same length/);
    assert.equal(firstValue(db, `${select} WHERE 0`), 0);
    let groups = 0;
    for (const _ of db.prepare('SELECT total_of(1) FROM point GROUP BY v').iterate()) {
      assert.throws(() => db.prepare(select).get(), /same length/);
      groups += 1;
    }
    assert.equal(groups, 2);
  }));
