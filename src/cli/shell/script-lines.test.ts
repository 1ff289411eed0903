import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { linesOf } from './script-lines.ts';

const dumps = {
  mysqldump: [
    'MySQL',
    '-- MySQL dump 10.13  Distrib 8.0.36, for Linux (x86_64)\n--\n\n/*!40101 SET NAMES utf8mb4 */;\nDROP TABLE IF EXISTS `a`;',
  ],
  'mariadb-dump': [
    'MariaDB',
    '/*M!999999\\- enable the sandbox mode */ \n-- MariaDB dump 10.19\nDROP TABLE IF EXISTS `a`;',
  ],
  phpMyAdmin: [
    'MySQL',
    '-- phpMyAdmin SQL Dump\r\n-- version 5.2.1\r\n\r\nSET SQL_MODE = "NO_AUTO_VALUE_ON_ZERO";\r\n',
  ],
  pg_dump: [
    'PostgreSQL',
    '--\n-- PostgreSQL database dump\n--\n\nSET statement_timeout = 0;\nCREATE TABLE public.a ();',
  ],
  'pg_dump since 2025': [
    'PostgreSQL',
    '--\n-- PostgreSQL database dump\n--\n\n\\restrict k3\n\nSET statement_timeout = 0;',
  ],
  'SQL Server': ['SQL Server', '\ufeffUSE [shop]\r\nGO\r\nCREATE TABLE [dbo].[a] ([id] [int]);'],
} as const;

test('a dump of another system is named before any of its statements can run', async () => {
  for (const [name, [system, text]] of Object.entries(dumps)) {
    const lines: string[] = [];
    await assert.rejects(
      async () => {
        for await (const line of linesOf(Readable.from([Buffer.from(text)]))) {
          lines.push(line);
        }
      },
      { code: 'UNSUPPORTED_STATEMENT', message: new RegExp(`dump of .*${system}`), hint: /quorate database import/ },
      name,
    );
    assert.doesNotMatch(lines.join('\n'), /^[^-/\s]/m, name);
  }
});

test('a script for SQLite may mention other systems, and have lines that begin with SET', async () => {
  const text =
    "-- Converted from a MySQL dump\n\nUPDATE t\nSET a = 1;\nINSERT INTO t VALUES ('\n/*!40101 SET x */');\n";
  assert.equal((await Array.fromAsync(linesOf(Readable.from([Buffer.from(text)])))).join('\n'), text.trimEnd());
});
