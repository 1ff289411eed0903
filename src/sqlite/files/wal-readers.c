/* Tells whether a checkpoint would be incomplete, which SQL cannot find out without running it. See wal-observer.ts. */
#include <stddef.h>
#include <stdint.h>

#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT3

/* The layout of the WAL index and of its locks: https://www.sqlite.org/walformat.html. Reader 0 does not use the WAL. */
enum { region_bytes = 32768, last_frame_word = 4, read_marks_word = 25, first_read_lock = 3, reader_count = 5 };

static int is_read_locked(sqlite3_file *file, int reader) {
  int lock = first_read_lock + reader;
  if (file->pMethods->xShmLock(file, lock, 1, SQLITE_SHM_LOCK | SQLITE_SHM_EXCLUSIVE) != SQLITE_OK) {
    return 1;
  }
  file->pMethods->xShmLock(file, lock, 1, SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE);
  return 0;
}

/* Whether a connection of any process reads a state before the last commit. The calling connection must be in WAL mode, and not read. */
static void has_older_reader(sqlite3_context *context, int count, sqlite3_value **values) {
  sqlite3_file *file = NULL;
  void volatile *region = NULL;
  sqlite3_file_control(sqlite3_context_db_handle(context), "main", SQLITE_FCNTL_FILE_POINTER, &file);
  int is_found = 0;
  if (file->pMethods->xShmMap(file, 0, region_bytes, 0, &region) == SQLITE_OK && region != NULL) {
    volatile uint32_t *words = region;
    for (int reader = 1; reader < reader_count && !is_found; reader++) {
      is_found = words[read_marks_word + reader] < words[last_frame_word] && is_read_locked(file, reader);
    }
  }
  sqlite3_result_int(context, is_found);
}

/* The entry point that defines quorate_has_older_reader(). */
int sqlite3_wal_readers_init(sqlite3 *connection, char **error, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  int flags = SQLITE_UTF8 | SQLITE_DIRECTONLY;
  int result = sqlite3_create_function(connection, "quorate_has_older_reader", 0, flags, NULL, has_older_reader, NULL, NULL);
  return result == SQLITE_OK ? SQLITE_OK_LOAD_PERMANENTLY : result;
}
