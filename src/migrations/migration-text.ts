/** Finds the statements of a migration in the text of its file. Tools mark its parts with comments. */
import type { MigrationTool } from '../admin/interface.ts';
import { classifyStatement, firstKeyword, splitStatements } from '../sql-text/interface.ts';

/** Why a migration must not run. This does not matter to a database that already has it. */
export interface Refusal {
  readonly problem: string;
  readonly hint: string;
}

/**
 * What is known about a numbered file apart from its text.
 * - `forward`: its name is that of a tool which keeps undo statements in other files.
 * - `tool`: its folder belongs to a tool, for which `-- Down` is no marker. It counts only where it cannot be a remark.
 */
export type FileOrigin = 'forward' | 'tool' | 'unknown';

export interface MigrationText {
  readonly statements: readonly string[];
  /** A comment between statements that may begin an undo section, or may be a remark. */
  readonly unclearComment: string | undefined;
  readonly refusal?: Refusal | undefined;
}

/** Captures a comment, or a marker of Play's evolutions. The other alternatives skip the places where none begins. */
const anyComment =
  /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|(\/\*[\s\S]*?(?:\*\/|$)|(?:--|#(?=[ -]*!(?:Ups|Downs)))[^\r\n]*)/g;

/** Drizzle sends the parts between these comments separately, so they need no semicolon. */
const breakpoint = '--> statement-breakpoint';

/** The markers of dbmate, goose, sql-migrate, Play, MyBatis and tern. No remark looks like them. */
const toolDownMarker =
  /^[-#]\W*(?:(?:migrate:\s*|goose\s+|\+migrate\s+)down\b|!downs\b|@undo\b|create above \/ drop below)/i;
const toolUpMarker = /^[-#]\W*(?:(?:migrate:\s*|goose\s+|\+migrate\s+)up\b|!ups\b)/i;

/** The other comments that goose, sql-migrate and Atlas interpret. */
const directive = /^--\s*(?:\+goose\b|\+migrate\b|atlas:\w)/i;
const statementEnd = /^--\s*\+\w+\s+StatementEnd\b/i;

/** Those that switch the transaction off are harmless: `PRAGMA foreign_keys` works in a migration, and VACUUM is refused. */
const supportedDirectives = [
  /^--\s*\+(?:goose|migrate)\s+(?:up|down|StatementBegin|StatementEnd)\b/i,
  /^--\s*\+goose\s+(?:no transaction|envsub (?:on|off))\s*$/i,
  /^--\s*atlas:(?:nolint|txmode)\b/,
];
const unknownDbmateOption = /^--\s*migrate:up\b.*\s(?!transaction:(?:true|false)\b)\w+:\w/i;

const removal = /^(?:DROP|DELETE|ALTER\b.*\sDROP)\b/is;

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

export function parseMigration(text: string, tool: MigrationTool, origin: FileOrigin = 'unknown'): MigrationText {
  const parsed = tool === 'plain' ? parseNumberedFile(text, origin) : parseGeneratedFile(text);
  return endsInComment(text) ? { ...parsed, refusal: openCommentRefusal } : parsed;
}

const openCommentRefusal: Refusal = {
  problem: 'the file ends inside a comment',
  hint: 'Close the comment with */ unless the file was cut off.',
};

/** SQLite accepts such a text, but a migration that was cut off must not be recorded as applied. */
function endsInComment(text: string): boolean {
  const last = [...text.matchAll(anyComment)].at(-1)?.[1] ?? '';
  return last.startsWith('/*') && !last.slice(2).endsWith('*/');
}

function parseGeneratedFile(text: string): MigrationText {
  // Unlike a comment, a breakpoint does not extend to the end of its line.
  const sections = sectionsOf(text, (comment) => comment.text.startsWith('--') && comment.text.includes(breakpoint));
  const parts = sections.flatMap(({ marker, sql }) => {
    const onSameLine = marker.startsWith(breakpoint) ? marker.split(breakpoint) : [''];
    return onSameLine.with(-1, onSameLine.at(-1) + sql);
  });
  return { statements: parts.flatMap((part) => splitStatements(part)), unclearComment: undefined };
}

function parseNumberedFile(text: string, origin: FileOrigin): MigrationText {
  const sections = sectionsOf(text, isPossibleMarker);
  const markers = sections.map(({ marker }) => marker);
  const firstDown = origin === 'forward' ? undefined : markers.find((one) => toolDownMarker.test(one));
  const ownMarker = markers.find((one) => toolUpMarker.test(one)) ?? firstDown;
  const isInformal = ownMarker === undefined && origin !== 'forward';
  const { forward, unclearComment } = isInformal ? informalPartOf(sections, origin) : markedPartOf(sections, ownMarker);
  const refusal = directiveRefusal(markers) ?? variableRefusal(sections, forward) ?? foreignMarkerRefusal(forward);
  return { statements: statementsOf(forward), unclearComment, ...(refusal && { refusal }) };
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

function isPossibleMarker({ text, before, after }: Comment): boolean {
  const isOfTool = toolDownMarker.test(text) || toolUpMarker.test(text) || directive.test(text);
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

interface ForwardPart extends Pick<MigrationText, 'unclearComment'> {
  /** The sections that run. */
  readonly forward: readonly Section[];
}

/** The text that the markers of one tool share. */
function toolSignOf(marker: string | undefined): string | undefined {
  return marker?.toLowerCase().match(/\+?goose|\+?migrate|!|@undo|create above/)?.[0];
}

/** Only the markers of one tool count. @param ownMarker one of them; undefined for a tool that has none */
function markedPartOf(sections: readonly Section[], ownMarker: string | undefined): ForwardPart {
  const forward: Section[] = [];
  let isUndo = false;
  for (const section of sections) {
    const { marker } = section;
    if (toolSignOf(marker) === toolSignOf(ownMarker)) {
      isUndo = toolDownMarker.test(marker) || (isUndo && !toolUpMarker.test(marker));
    }
    if (!isUndo) {
      forward.push(section);
    }
  }
  // The tool would run a DROP after "-- Down". But the file may only imitate its style, and the loss would be permanent.
  const mayUndo = ({ marker, sql }: Section) =>
    /^\W*(?:migrate )?down\b/i.test(marker) && splitStatements(sql).some((one) => removal.test(one));
  const hasDownMarker = sections.some(({ marker }) => toolDownMarker.test(marker));
  return { forward, unclearComment: hasDownMarker ? undefined : forward.find(mayUndo)?.marker };
}

/** Whether `-- Down` is a marker. In a tool's folder, the file must begin with `-- Up`, or only remove things after it. */
function isDownMeant(sections: readonly Section[], origin: FileOrigin): boolean {
  const heading = sections.find(({ sql }) => firstKeyword(sql) !== '')?.marker ?? '';
  if (origin === 'unknown' || bareUpMarker.test(heading) || possibleUpMarker.test(heading)) {
    return true;
  }
  const down = sections.findIndex(({ marker }) => bareDownMarker.test(marker));
  return down >= 0 && statementsOf(sections.slice(down)).every((one) => removal.test(one));
}

/** For a file without the markers of a tool. */
function informalPartOf(sections: readonly Section[], origin: FileOrigin): ForwardPart {
  const acceptsDown = isDownMeant(sections, origin);
  const isDown = (marker: string) => acceptsDown && bareDownMarker.test(marker);
  const hasUp = sections.some(({ marker }) => bareUpMarker.test(marker) || possibleUpMarker.test(marker));
  const hasDownMarker = sections.some(({ marker }) => isDown(marker));
  const usesPossibleUp = possibleUpMarker.test(sections[1]?.marker ?? '');
  // Only "Down" is the counterpart of "Up". "Rollback: …" often says how to undo the next statement.
  const answersUp = (marker: string) => acceptsDown && hasUp && /^\W*down\b/i.test(marker);
  const forward: Section[] = [];
  const hasBegun = () => forward.some(({ sql }) => firstKeyword(sql) !== '');
  const isCertain = (marker: string) => isDown(marker) || bareUpMarker.test(marker);
  const mayBeginUndo = (marker: string) =>
    !hasDownMarker && (bareDownMarker.test(marker) || (possibleDownMarker.test(marker) && hasBegun()));
  let isUndo = false;
  let unclearComment: string | undefined;
  for (const [index, section] of sections.entries()) {
    const { marker } = section;
    if (isCertain(marker)) {
      isUndo = isDown(marker);
    } else if (possibleUpMarker.test(marker)) {
      // In an undo section, this is a remark, unless the file heads its forward parts in the same way.
      isUndo &&= hasBegun() && !usesPossibleUp;
    } else if (!isUndo && mayBeginUndo(marker) && hasEffect(sqlUnder(sections, index))) {
      isUndo = answersUp(marker);
      unclearComment ??= isUndo ? undefined : marker;
    }
    if (!isUndo) {
      forward.push(section);
    }
  }
  return { forward, unclearComment };
}

/** The SQL of a section, and of those that only a directive separates from it. */
function sqlUnder(sections: readonly Section[], index: number): string {
  const end = sections.findIndex(({ marker }, other) => other > index && !directive.test(marker));
  return statementsOf(sections.slice(index, end < 0 ? undefined : end)).join('\n;');
}

/** Tools send each block and each forward part separately, so its last statement needs no semicolon. */
function statementsOf(sections: readonly Section[]): string[] {
  const blocks: string[] = [];
  let block = '';
  for (const { marker, sql } of sections) {
    if (statementEnd.test(marker) || toolUpMarker.test(marker)) {
      blocks.push(block);
      block = '';
    }
    block += sql;
  }
  return [...blocks, block].flatMap((one) => splitStatements(one));
}

function directiveRefusal(markers: readonly string[]): Refusal | undefined {
  const isSupported = (marker: string) => supportedDirectives.some((one) => one.test(marker));
  const unsupported = markers.find(
    (one) => (directive.test(one) && !isSupported(one)) || unknownDbmateOption.test(one),
  );
  if (unsupported === undefined) {
    return undefined;
  }
  return {
    problem: `the directive "${unsupported.trim()}" is not supported`,
    hint: 'Correct or remove it, and keep only the SQL that must run.',
  };
}

/** goose replaces environment variables between `ENVSUB ON` and `ENVSUB OFF`. There, `$$` and `\$` stand for a dollar sign. */
function variableRefusal(sections: readonly Section[], forward: readonly Section[]): Refusal | undefined {
  let isOn = false;
  for (const section of sections) {
    if (/\+goose\s+envsub/i.test(section.marker)) {
      isOn = /\son\s*$/i.test(section.marker);
    }
    const variable = isOn ? /\$(?:\{.*?\}|[\w$]+)|\\\$/.exec(section.sql)?.[0] : undefined;
    if (variable !== undefined && forward.includes(section)) {
      return {
        problem: `goose would replace ${variable}, because ENVSUB is on`,
        hint: 'Write the values into the file, and remove the line "-- +goose ENVSUB ON".',
      };
    }
  }
  return undefined;
}

/** The tool of the file would run what follows the undo marker of another tool, which is hardly what the author meant. */
function foreignMarkerRefusal(forward: readonly Section[]): Refusal | undefined {
  const index = forward.findIndex(({ marker }) => toolDownMarker.test(marker));
  if (index < 0 || statementsOf(forward.slice(index)).length === 0) {
    return undefined;
  }
  return {
    problem: `the statements after "${forward[index]?.marker}" may undo the migration, but the tool of this file would run them`,
    hint: 'Delete them if they do, and the comment if they must run.',
  };
}
