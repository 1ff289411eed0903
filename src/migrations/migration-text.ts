/** Finds the statements of a migration in the text of its file. Tools mark its parts with comments. */
import type { MigrationTool } from '../admin/interface.ts';
import { classifyStatement, firstKeyword, splitStatements } from '../sql-text/interface.ts';

export interface MigrationText {
  readonly statements: readonly string[];
  /** A comment between statements that may begin an undo section, or may be a remark. */
  readonly unclearComment: string | undefined;
}

/** Captures a line comment, or a marker of Play's evolutions. The other alternatives skip the places where `--` begins none. */
const lineComment =
  /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|\/\*[\s\S]*?(?:\*\/|$)|((?:--|#(?=[ -]*!(?:Ups|Downs)))[^\r\n]*)/g;

/** Drizzle sends the parts between these comments separately, so they need no semicolon. */
const breakpoint = '--> statement-breakpoint';

/** The markers of dbmate, goose, sql-migrate, Play, MyBatis, tern and node-sqlite, with or without decoration. */
const downMarker =
  /^\W*(?:(?:migrate:\s*|goose |migrate )down\b|!downs\b|@undo\b|create above \/ drop below|down(?: migration)?\W*$)/i;
const upMarker = /^\W*(?:(?:migrate:\s*|goose |migrate )up\b|!ups\b|up(?: migration)?(?:\W*$|\s*[:(]|\s+-))/i;

/** People write these both above an undo section and as a remark. */
const possibleDownMarker =
  /^\W*(?:down|downgrade|undo|rollback|revert)(?: migration| script| section)?(?:\W*$|\s*[:(]|\s+-)/i;

/** The statements after a marker, or before the first one. */
interface Section {
  readonly marker: string;
  readonly sql: string;
}

export function parseMigration(text: string, tool: MigrationTool): MigrationText {
  if (tool === 'plain') {
    const markers = [upMarker, downMarker, possibleDownMarker];
    return forwardPartOf(
      sectionsOf(text, (comment, beginsLine) => beginsLine && markers.some((one) => one.test(comment))),
    );
  }
  // Unlike a comment, a breakpoint does not extend to the end of its line.
  const sections = sectionsOf(text, (comment) => comment.includes(breakpoint));
  const parts = sections.flatMap(({ marker, sql }) => {
    const onSameLine = marker.startsWith(breakpoint) ? marker.split(breakpoint) : [''];
    return onSameLine.with(-1, onSameLine.at(-1) + sql);
  });
  return { statements: parts.flatMap((part) => splitStatements(part)), unclearComment: undefined };
}

function sectionsOf(text: string, isMarker: (comment: string, beginsLine: boolean) => boolean): Section[] {
  const sections: Section[] = [];
  let marker = '';
  let sql = '';
  let offset = 0;
  for (const { 1: comment, index } of text.matchAll(lineComment)) {
    if (comment === undefined) {
      continue;
    }
    sql += text.slice(offset, index);
    offset = index + comment.length;
    if (isMarker(comment, isAtLineStart(text, index))) {
      sections.push({ marker, sql });
      marker = comment;
      sql = '';
    } else {
      // SQLite ends a comment only at a line feed.
      sql += text[offset] === '\r' && text[offset + 1] !== '\n' ? `${comment}\n` : comment;
    }
  }
  return [...sections, { marker, sql: sql + text.slice(offset) }];
}

function isAtLineStart(text: string, offset: number): boolean {
  // An indented marker follows a whole statement. Within one, it would describe a column.
  const lineStart = /(?<=^|;\s*^[ \t]*)/my;
  lineStart.lastIndex = offset;
  return lineStart.test(text);
}

function forwardPartOf(sections: readonly Section[]): MigrationText {
  const hasUpMarker = sections.some(({ marker }) => upMarker.test(marker));
  const hasDownMarker = sections.some(({ marker }) => downMarker.test(marker));
  let forward = '';
  let isUndo = false;
  let unclearComment: string | undefined;
  for (const { marker, sql } of sections) {
    if (downMarker.test(marker) || upMarker.test(marker)) {
      isUndo = downMarker.test(marker);
    } else if (!isUndo && !hasDownMarker && firstKeyword(forward) !== '' && classifyStatement(sql) !== 'read') {
      // Above the first statement, and within one, such a comment is a remark.
      isUndo = hasUpMarker;
      unclearComment ??= hasUpMarker ? undefined : marker;
    }
    forward += isUndo ? '\n' : sql;
  }
  return { statements: splitStatements(forward), unclearComment };
}
