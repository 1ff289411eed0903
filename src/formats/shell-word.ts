/** Quotes a text, if necessary, as one argument of a command in a POSIX shell. */
export function shellWord(text: string): string {
  return /^[\w/:.,=@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
