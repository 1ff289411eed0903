/*
 * An optional extension of SQLite that lets JavaScript interrupt a statement, which node:sqlite does not offer. See progress-handler.ts.
 *
 * A progress handler must not use the connection that calls it (https://www.sqlite.org/c3ref/progress_handler.html). So it reaches
 * JavaScript through an SQL function of a second connection on the same thread.
 */
#include <stddef.h>
#include <time.h>

#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT1

/* The handler reads the clock after this many steps of a statement, and calls JavaScript at most once in this interval. */
enum { steps_per_call = 200, interval_ms = 20 };

static _Thread_local sqlite3 *callback_connection;
static _Thread_local long long next_call_ms;

static int abort_query(void *context, int count, char **values, char **names) {
  return 1;
}

static long long now_us(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

static int must_stop(void *connection) {
  long long now_ms = now_us() / 1000;
  if (now_ms < next_call_ms || callback_connection == NULL) {
    return 0;
  }
  next_call_ms = now_ms + interval_ms;
  char *sql = sqlite3_mprintf("SELECT 1 WHERE must_stop(%Q)", sqlite3_db_filename(connection, "main"));
  int has_row = sqlite3_exec(callback_connection, sql, abort_query, NULL, NULL) == SQLITE_ABORT;
  sqlite3_free(sql);
  return has_row;
}

static void forget_callback_connection(void *connection) {
  callback_connection = NULL;
}

/* See native-encoder.c. */
void install_native_encoder(sqlite3 *connection);

/* A connection to a database in memory becomes the callback connection of its thread. One to a file gets the progress handler and the encoder. */
int sqlite3_extension_init(sqlite3 *connection, char **error, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  const char *file = sqlite3_db_filename(connection, "main");
  if (file != NULL && file[0] != '\0') {
    sqlite3_progress_handler(connection, steps_per_call, must_stop, connection);
    install_native_encoder(connection);
  } else if (sqlite3_set_clientdata(connection, "quorate", connection, forget_callback_connection) == SQLITE_OK) {
    callback_connection = connection;
  }
  return SQLITE_OK_LOAD_PERMANENTLY;
}

/* A time limit is checked after this many steps of a statement. */
enum { steps_per_deadline_check = 32 };

/* When statements of connections with a time limit are interrupted; 0 for never. */
static _Thread_local long long deadline_us;

static int is_past_deadline(void *unused) {
  return deadline_us != 0 && now_us() > deadline_us;
}

static void set_time_limit(sqlite3_context *context, int count, sqlite3_value **values) {
  long long limit_us = sqlite3_value_int64(values[0]);
  deadline_us = limit_us == 0 ? 0 : now_us() + limit_us;
}

/*
 * A second entry point, for time limits that are too short for a call into JavaScript. A connection to a file gets the progress handler. One
 * to a database in memory gets quorate_time_limit(MICROSECONDS), because the handler would also interrupt the call that lifts a limit.
 */
int sqlite3_time_limit_init(sqlite3 *connection, char **error, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  const char *file = sqlite3_db_filename(connection, "main");
  if (file != NULL && file[0] != '\0') {
    sqlite3_progress_handler(connection, steps_per_deadline_check, is_past_deadline, NULL);
    return SQLITE_OK_LOAD_PERMANENTLY;
  }
  int flags = SQLITE_UTF8 | SQLITE_DIRECTONLY;
  int result = sqlite3_create_function(connection, "quorate_time_limit", 1, flags, NULL, set_time_limit, NULL, NULL);
  return result == SQLITE_OK ? SQLITE_OK_LOAD_PERMANENTLY : result;
}
