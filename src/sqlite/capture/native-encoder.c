/*
 * The part of the optional extension that encodes changed rows for the log, with the same bytes as RowEncoder. See native-encoder.ts, and
 * docs/internals/operations-format.md for the format.
 */
#include <stdint.h>
#include <string.h>

#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT3

/* These are the numbers of operation-format.ts. */
enum { item_update = 2, flag_key_changed = 0x40 };
enum { tag_null, tag_int8, tag_int32, tag_int64, tag_real, tag_text, tag_blob };

enum { max_accepted = 32, batch_bytes = 2 * 1024 * 1024 };

/* Before its item, each change in a batch has the number of its table and the length of the item, with four bytes each. */
enum { header_bytes = 8 };

/* The changes that JavaScript has not taken yet. */
typedef struct {
  intptr_t connection_id;
  struct { int table, kind; } accepted[max_accepted];
  int accepted_count;
  /* The batch is full when its items have this size. It never exceeds limit_bytes, which includes the headers. */
  int64_t wanted_bytes, limit_bytes;
  int length, row_count;
  /* Whether a part of the present change could not be written. */
  int is_incomplete;
  unsigned char bytes[batch_bytes];
} Batch;

static _Thread_local Batch *open_batch;
static _Thread_local intptr_t last_connection_id;

static void store_little_endian(unsigned char *target, uint64_t value, int size) {
  for (int i = 0; i < size; i++) {
    target[i] = value >> (8 * i);
  }
}

/* Returns where the next bytes go, or NULL if they do not fit. */
static unsigned char *reserve(Batch *batch, int size) {
  if (size > batch->limit_bytes - batch->length) {
    batch->is_incomplete = 1;
    return NULL;
  }
  batch->length += size;
  return batch->bytes + batch->length - size;
}

static void write_number(Batch *batch, uint64_t value, int size) {
  unsigned char *target = reserve(batch, size);
  if (target != NULL) {
    store_little_endian(target, value, size);
  }
}

static void write_tagged(Batch *batch, int tag, uint64_t value, int size) {
  write_number(batch, tag, 1);
  write_number(batch, value, size);
}

static uint64_t bits_of_real(sqlite3_value *value) {
  double real = sqlite3_value_double(value);
  uint64_t bits;
  memcpy(&bits, &real, sizeof bits);
  return bits;
}

/* The bytes of a text or blob. The result is NULL if SQLite lacks the memory for them, which makes the change incomplete. */
static const void *content_of(Batch *batch, sqlite3_value *value, int size) {
  if (size == 0) {
    return "";
  }
  int is_text = sqlite3_value_type(value) == SQLITE_TEXT;
  const void *content = is_text ? (const void *)sqlite3_value_text(value) : sqlite3_value_blob(value);
  batch->is_incomplete |= content == NULL;
  return content;
}

static void write_content(Batch *batch, int tag, sqlite3_value *value) {
  int size = sqlite3_value_bytes(value);
  write_number(batch, tag, 1);
  int rest = size;
  for (; rest > 127; rest >>= 7) {
    write_number(batch, (rest & 127) | 128, 1);
  }
  write_number(batch, rest, 1);
  unsigned char *target = reserve(batch, size);
  const void *content = target == NULL ? NULL : content_of(batch, value, size);
  if (content != NULL) {
    memcpy(target, content, size);
  }
}

static void write_integer(Batch *batch, int64_t integer) {
  if (integer >= INT8_MIN && integer <= INT8_MAX) {
    write_tagged(batch, tag_int8, integer, 1);
  } else if (integer >= INT32_MIN && integer <= INT32_MAX) {
    write_tagged(batch, tag_int32, integer, 4);
  } else {
    write_tagged(batch, tag_int64, integer, 8);
  }
}

static void write_values(Batch *batch, sqlite3_value **values, int count) {
  for (int i = 0; i < count; i++) {
    int type = sqlite3_value_type(values[i]);
    if (type == SQLITE_NULL) {
      write_number(batch, tag_null, 1);
    } else if (type == SQLITE_INTEGER) {
      write_integer(batch, sqlite3_value_int64(values[i]));
    } else if (type == SQLITE_FLOAT) {
      write_tagged(batch, tag_real, bits_of_real(values[i]), 8);
    } else {
      write_content(batch, type == SQLITE_TEXT ? tag_text : tag_blob, values[i]);
    }
  }
}

/* Whether two values have the same type and bytes. */
static int is_identical(Batch *batch, sqlite3_value *one, sqlite3_value *other) {
  int type = sqlite3_value_type(one);
  if (type != sqlite3_value_type(other)) {
    return 0;
  }
  switch (type) {
    case SQLITE_NULL:
      return 1;
    case SQLITE_INTEGER:
      return sqlite3_value_int64(one) == sqlite3_value_int64(other);
    case SQLITE_FLOAT:
      return bits_of_real(one) == bits_of_real(other);
  }
  int size = sqlite3_value_bytes(one);
  if (size != sqlite3_value_bytes(other)) {
    return 0;
  }
  const void *first = content_of(batch, one, size);
  const void *second = content_of(batch, other, size);
  return first != NULL && second != NULL && memcmp(first, second, size) == 0;
}

/* Writes an update from the columns of the old row and those of the new one. Returns whether it changes anything. */
static int write_update(Batch *batch, sqlite3_value **before, int key_count, int column_count) {
  sqlite3_value **after = before + column_count;
  int is_rekeyed = 0;
  for (int i = 0; i < key_count; i++) {
    is_rekeyed |= !is_identical(batch, before[i], after[i]);
  }
  write_number(batch, item_update | (is_rekeyed ? flag_key_changed : 0), 1);
  write_values(batch, before, key_count);
  write_values(batch, after, is_rekeyed ? key_count : 0);
  int bitmap_bytes = (column_count - key_count + 7) / 8;
  unsigned char *bitmap = reserve(batch, bitmap_bytes);
  if (bitmap == NULL) {
    return 1;
  }
  memset(bitmap, 0, bitmap_bytes);
  int has_changed = is_rekeyed;
  for (int i = key_count; i < column_count; i++) {
    if (is_rekeyed || !is_identical(batch, before[i], after[i])) {
      has_changed = 1;
      bitmap[(i - key_count) / 8] |= 1 << ((i - key_count) % 8);
      write_values(batch, before + i, 1);
      write_values(batch, after + i, 1);
    }
  }
  return has_changed;
}

static int is_accepted(const Batch *batch, int table, int kind) {
  for (int i = 0; i < batch->accepted_count; i++) {
    if (batch->accepted[i].table == table && batch->accepted[i].kind == kind) {
      return 1;
    }
  }
  return 0;
}

/* Returns 0 and leaves the batch as it is if it cannot take the change. An update that changes nothing gets an empty item. */
static int add_change(Batch *batch, int count, sqlite3_value **arguments) {
  int table = sqlite3_value_int(arguments[0]);
  int kind = sqlite3_value_int(arguments[1]);
  int key_count = sqlite3_value_int(arguments[2]);
  sqlite3_value **values = arguments + 3;
  int column_count = kind == item_update ? (count - 3) / 2 : count - 3;
  int start = batch->length;
  int is_full = start - batch->row_count * header_bytes >= batch->wanted_bytes;
  if (is_full || !is_accepted(batch, table, kind) || key_count < 0 || key_count > column_count) {
    return 0;
  }
  batch->is_incomplete = 0;
  unsigned char *header = reserve(batch, header_bytes);
  if (kind != item_update) {
    write_number(batch, kind, 1);
    write_values(batch, values, column_count);
  } else if (!write_update(batch, values, key_count, column_count)) {
    batch->length = start + header_bytes;
  }
  if (batch->is_incomplete) {
    batch->length = start;
    return 0;
  }
  store_little_endian(header, table, 4);
  store_little_endian(header + 4, batch->length - start - header_bytes, 4);
  batch->row_count++;
  return 1;
}

/* _quorate_encode(TABLE, KIND, KEY_COUNT, VALUE...) returns whether it has taken the change. Without arguments, it identifies its connection. */
static void encode(sqlite3_context *context, int count, sqlite3_value **arguments) {
  intptr_t connection_id = (intptr_t)sqlite3_user_data(context);
  Batch *batch = open_batch;
  if (count < 3) {
    sqlite3_result_int64(context, connection_id);
  } else {
    sqlite3_result_int(context, batch != NULL && batch->connection_id == connection_id && add_change(batch, count, arguments));
  }
}

/* begin_batch(CONNECTION, WANTED_BYTES, LIMIT_BYTES) empties the batch. The kinds of change that it accepts stay until end_batches. */
static void begin_batch(sqlite3_context *context, int count, sqlite3_value **arguments) {
  if (open_batch == NULL) {
    open_batch = sqlite3_malloc(sizeof(Batch));
    if (open_batch == NULL) {
      sqlite3_result_error_nomem(context);
      return;
    }
    open_batch->accepted_count = 0;
  }
  int64_t limit_bytes = sqlite3_value_int64(arguments[2]);
  open_batch->connection_id = sqlite3_value_int64(arguments[0]);
  open_batch->wanted_bytes = sqlite3_value_int64(arguments[1]);
  open_batch->limit_bytes = limit_bytes < batch_bytes ? limit_bytes : batch_bytes;
  open_batch->length = 0;
  open_batch->row_count = 0;
}

/* accept_changes(TABLE, KIND) */
static void accept_changes(sqlite3_context *context, int count, sqlite3_value **arguments) {
  Batch *batch = open_batch;
  int table = sqlite3_value_int(arguments[0]);
  int kind = sqlite3_value_int(arguments[1]);
  if (batch != NULL && batch->accepted_count < max_accepted && !is_accepted(batch, table, kind)) {
    batch->accepted[batch->accepted_count].table = table;
    batch->accepted[batch->accepted_count].kind = kind;
    batch->accepted_count++;
  }
}

/* Returns the changes, or NULL if there are none. The batch takes no others until it begins again. */
static void take_batch(sqlite3_context *context, int count, sqlite3_value **arguments) {
  Batch *batch = open_batch;
  if (batch == NULL) {
    return;
  }
  if (batch->length > 0) {
    sqlite3_result_blob(context, batch->bytes, batch->length, SQLITE_TRANSIENT);
  }
  batch->length = 0;
  batch->row_count = 0;
  batch->wanted_bytes = 0;
}

static void count_rows(sqlite3_context *context, int count, sqlite3_value **arguments) {
  sqlite3_result_int(context, open_batch == NULL ? 0 : open_batch->row_count);
}

static void end_batches(sqlite3_context *context, int count, sqlite3_value **arguments) {
  sqlite3_free(open_batch);
  open_batch = NULL;
}

typedef void Function(sqlite3_context *, int, sqlite3_value **);

static int define(sqlite3 *connection, const char *name, int count, Function *function, intptr_t data) {
  return sqlite3_create_function(connection, name, count, SQLITE_UTF8, (void *)data, function, NULL, NULL) == SQLITE_OK;
}

/* Called for the connection of a primary. If this fails, JavaScript finds no function and encodes all changes itself. */
void install_native_encoder(sqlite3 *connection) {
  define(connection, "_quorate_encode", -1, encode, ++last_connection_id);
}

/* The entry point for the connection through which JavaScript controls the batch of its thread, while a statement of a primary runs. */
int sqlite3_encoder_control_init(sqlite3 *connection, char **error, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  int is_defined = define(connection, "begin_batch", 3, begin_batch, 0) && define(connection, "accept_changes", 2, accept_changes, 0) &&
                   define(connection, "take_batch", 0, take_batch, 0) && define(connection, "count_rows", 0, count_rows, 0) &&
                   define(connection, "end_batches", 0, end_batches, 0);
  return is_defined ? SQLITE_OK_LOAD_PERMANENTLY : SQLITE_ERROR;
}
