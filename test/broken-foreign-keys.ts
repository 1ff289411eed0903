/** A missing parent, a parent without a unique key, and a cascade into a trigger that cannot be compiled. */
export const brokenKeys = [
  'CREATE TABLE orphan (a UNIQUE REFERENCES missing (id))',
  'CREATE TABLE keyless (a)',
  'CREATE TABLE mismatched (a REFERENCES keyless (a) DEFERRABLE INITIALLY DEFERRED)',
  'CREATE TABLE source (a)',
  'CREATE TRIGGER copy AFTER INSERT ON source BEGIN REPLACE INTO orphan VALUES (new.a); END',
  'CREATE TABLE owner (id INTEGER PRIMARY KEY)',
  'CREATE TABLE owned (a REFERENCES owner ON DELETE CASCADE)',
  'CREATE TRIGGER broken AFTER DELETE ON owned BEGIN SELECT old.absent; END',
];

/** SQLite compiles these only without foreign keys. */
export const writesOfBrokenKeys = [
  'INSERT INTO orphan VALUES (1) RETURNING a',
  'INSERT INTO orphan VALUES (1) ON CONFLICT DO UPDATE SET a = 2',
  'UPDATE orphan SET a = a + 10',
  'DELETE FROM orphan ORDER BY a LIMIT 1',
  'INSERT INTO mismatched VALUES (1)',
  'DELETE FROM keyless',
  'INSERT INTO source VALUES (3)',
  'DELETE FROM owner',
  'DELETE FROM orphan',
];
