/** Finds the statements of a migration in the text of its file. Tools mark its parts with comments. */
import type { MigrationTool } from '../admin/interface.ts';
import { classifyStatement, firstKeyword, splitStatements } from '../sql-text/interface.ts';

export interface MigrationText {
  readonly statements: readonly string[];
  /** A comment between statements that may begin an undo section, or may be a remark. */
  readonly unclearComment: string | undefined;
}

/** Captures a comment, or a marker of Play's evolutions. The other alternatives skip the places where none begins. */
const anyComment =
  /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|(\/\*[\s\S]*?(?:\*\/|$)|(?:--|#(?=[ -]*!(?:Ups|Downs)))[^\r\n]*)/g;

/** Drizzle sends the parts between these comments separately, so they need no semicolon. */
const breakpoint = '--> statement-breakpoint';

/** The markers of dbmate, goose, sql-migrate, Play, MyBatis and tern. No remark looks like them. */
const toolDownMarker =
  /^[-#]\W*(?:(?:migrate:\s*|goose |\+migrate )down\b|!downs\b|@undo\b|create above \/ drop below)/i;
const toolUpMarker = /^[-#]\W*(?:(?:migrate:\s*|goose |\+migrate )up\b|!ups\b)/i;

/** The markers of node-sqlite and of files by hand, with or without decoration. */
const bareDownMarker = /^--\W*(?:migrate )?down(?: migration)?\W*$/i;
const bareUpMarker = /^--\W*(?:migrate )?up(?: migration)?\W*$/i;

/** People write these both above a section and as a remark. */
const possibleUpMarker = /^--\W*up(?: migration)?(?:\s*[:(]|\s+-)/i;
const possibleDownMarker =
  /^\W*(?:down migration\b|(?:(?:migrate )?down|downgrade|undo|rollback|revert)(?: migration| script| section)?(?:\W*$|\s*[:(]|\s+-))/i;

const informalMarkers = [bareDownMarker, bareUpMarker, possibleUpMarker, possibleDownMarker];

/** A comment with the text around it. */
interface Comment {
  readonly text: string;
  /** From the previous marker on. */
  readonly before: string;
  readonly after: string;
}

/** The statements after a marker, or before the first one. */
interface Section {
  readonly marker: string;
  readonly sql: string;
}

export function parseMigration(text: string, tool: MigrationTool): MigrationText {
  if (tool === 'plain') {
    return forwardPartOf(sectionsOf(text, isDirectionMarker));
  }
  // Unlike a comment, a breakpoint does not extend to the end of its line.
  const sections = sectionsOf(text, (comment) => comment.text.startsWith('--') && comment.text.includes(breakpoint));
  const parts = sections.flatMap(({ marker, sql }) => {
    const onSameLine = marker.startsWith(breakpoint) ? marker.split(breakpoint) : [''];
    return onSameLine.with(-1, onSameLine.at(-1) + sql);
  });
  return { statements: parts.flatMap((part) => splitStatements(part)), unclearComment: undefined };
}

function sectionsOf(text: string, isMarker: (comment: Comment) => boolean): Section[] {
  const sections: Section[] = [];
  let marker = '';
  let sql = '';
  let offset = 0;
  for (const { 1: comment, index } of text.matchAll(anyComment)) {
    if (comment === undefined) {
      continue;
    }
    sql += text.slice(offset, index);
    offset = index + comment.length;
    if (isMarker({ text: comment, before: sql, after: text.slice(offset) })) {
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

function isDirectionMarker({ text, before, after }: Comment): boolean {
  const isOfTool = toolDownMarker.test(text) || toolUpMarker.test(text);
  if (!isOfTool && !informalMarkers.some((one) => one.test(text))) {
    return false;
  }
  const indentation = before.slice(Math.max(before.lastIndexOf('\n'), before.lastIndexOf('\r')) + 1);
  if (indentation.trim() !== '') {
    return false;
  }
  // Within a statement, "-- down" describes a column or a step of a trigger. But the last statement of a section may lack its semicolon.
  return isOfTool || isComplete(before) || (indentation === '' && classifyStatement(after) !== 'read');
}

/** Whether a further word would begin a new statement. */
function isComplete(sql: string): boolean {
  return splitStatements(`${sql}\nSELECT`).at(-1) === 'SELECT';
}

function hasEffect(sql: string): boolean {
  return splitStatements(sql).some((one) => classifyStatement(one) !== 'read');
}

function forwardPartOf(sections: readonly Section[]): MigrationText {
  const isUp = (marker: string) => toolUpMarker.test(marker) || bareUpMarker.test(marker);
  const isDown = (marker: string) => toolDownMarker.test(marker) || bareDownMarker.test(marker);
  const hasInformalUp = sections.some(({ marker }) => bareUpMarker.test(marker) || possibleUpMarker.test(marker));
  const hasDownMarker = sections.some(({ marker }) => isDown(marker));
  const usesPossibleUp = possibleUpMarker.test(sections[1]?.marker ?? '');
  // Only "Down" is the counterpart of "Up". "Rollback: …" often says how to undo the next statement.
  const answersUp = (marker: string) => hasInformalUp && /^\W*down\b/i.test(marker);
  let forward = '';
  let isUndo = false;
  let unclearComment: string | undefined;
  for (const { marker, sql } of sections) {
    const hasBegun = firstKeyword(forward) !== '';
    if ([isDown, isUp].some((matches) => matches(marker))) {
      isUndo = isDown(marker);
    } else if (possibleUpMarker.test(marker)) {
      // In an undo section, this is a remark, unless the file heads its forward parts in the same way.
      isUndo &&= hasBegun && !usesPossibleUp;
    } else if (!isUndo && !hasDownMarker && hasBegun && hasEffect(sql)) {
      isUndo = answersUp(marker);
      unclearComment ??= isUndo ? undefined : marker;
    }
    forward += isUndo ? '\n' : sql;
  }
  return { statements: splitStatements(forward), unclearComment };
}
