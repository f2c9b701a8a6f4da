/* Finds out what the log holds: its metadata, its losses, and its last whole transaction. */
#include <stdlib.h>
#include <string.h>

#include "database.h"

/* The name includes the line break before it, and the equals sign. */
static const char *value_of(const btrlog_bytes *lines, const char *name) {
  const char *at = strstr(lines->data, name);
  return at ? at + strlen(name) : "";
}

static uint64_t number_of(const btrlog_bytes *lines, const char *name) {
  return strtoull(value_of(lines, name), NULL, 10);
}

/* Parses a list such as "3-5,9-12", which ends with its line. It returns false if memory is short. */
static bool parse_ranges(const char *text, Ranges *ranges) {
  size_t length = strcspn(text, "\n");
  *ranges = (Ranges){.all = calloc(length / 3 + 1, sizeof(Range))}; /* a range takes three characters or more */
  for (char *at = (char *)text; ranges->all && at < text + length; at += *at == ',') {
    Range *range = &ranges->all[ranges->count++];
    range->from = strtoull(at, &at, 10);
    range->to = strtoull(at + 1, &at, 10);
  }
  return ranges->all != NULL;
}

/* Returns the last epoch of a list such as "1:1,4:200", or 0. */
static uint64_t last_epoch(const char *history) {
  size_t length = strcspn(history, "\n");
  const char *comma = memrchr(history, ',', length);
  return length ? strtoull(comma ? comma + 1 : history, NULL, 10) : 0;
}

/* Returns the first lost end of the log that has the LSN or follows it. Without one, both LSNs are UINT64_MAX. The
 * writer after such a loss began from the last whole transaction before it, so a replay skips it. */
Range next_lost_end(const Database *db, uint64_t lsn) {
  const Ranges *ends = &db->facts.lost_ends;
  for (size_t i = 0; i < ends->count; i++) {
    if (ends->all[i].to >= lsn) return ends->all[i];
  }
  return (Range){UINT64_MAX, UINT64_MAX};
}

/* Finds the last whole transaction that ends within a range. If there is none, the header is all zero. */
static int find_last_in(const Database *db, Range range, Header *last) {
  *last = (Header){0};
  for (uint64_t end = range.to; end >= range.from;) {
    Range lost = next_lost_end(db, end);
    if (lost.from <= end) {
      end = lost.from - 1;
      continue;
    }
    btrlog_error e;
    btrlog_bytes bytes;
    Header h;
    if (btrlog_read(db->reader, end, BTRLOG_DEFAULT, &bytes, &e)) return log_failure(db, SQLITE_CANTOPEN, &e);
    bool ours = parse_header(bytes.data, bytes.size, &h) && h.first <= end;
    btrlog_free(bytes.data);
    if (!ours && db->facts.foreign) {
      return fail(db, SQLITE_NOTADB, "the log %s is from another program, which 'btrlog log info' names", db->log);
    }
    if (!ours) {
      return fail(db, SQLITE_NOTADB,
                  "the log %s is from another program, or not from this version of btrlog_sqlite; if its LSN %llu was "
                  "appended by mistake, see 'btrlog log discard'",
                  db->log, (unsigned long long)end);
    }
    if (h.last == end) {
      *last = h;
      break;
    }
    end = h.first - 1;
  }
  return SQLITE_OK;
}

int find_last(const Database *db, uint64_t end, Header *last) {
  return find_last_in(db, (Range){db->facts.oldest, end}, last);
}

/* Lets a lost end begin at a hole before it, if the transactions between them need the hole. The database is then as it
 * was before the hole. Every open decides alike, because those records never change, and they stay until a trim has
 * passed the hole. */
static int cut_at_holes(Database *db, Ranges holes) {
  uint64_t oldest = db->facts.oldest;
  for (size_t i = holes.count; i-- > 0;) {
    Range hole = holes.all[i];
    Range *end = db->facts.lost_ends.all;
    while (end->to < hole.to) end++; /* each hole has a lost end behind it */
    Header last;
    int rc = find_last_in(db, (Range){hole.to < oldest ? oldest : hole.to + 1, end->from - 1}, &last);
    if (rc != SQLITE_OK) return rc;
    if (last.base <= hole.to) end->from = hole.from;
  }
  return SQLITE_OK;
}

/* Takes the metadata that the reader has already, which costs no request. */
static int learn_facts(Database *db) {
  btrlog_error e;
  btrlog_bytes lines;
  if (btrlog_state(db->reader, &lines, &e)) return log_failure(db, SQLITE_CANTOPEN, &e);
  LogFacts *facts = &db->facts;
  facts->id = strtoull(value_of(&lines, "\nid="), NULL, 16);
  facts->oldest = number_of(&lines, "\ntrim_before=");
  facts->epoch = number_of(&lines, "\nepoch=");
  facts->started_epoch = last_epoch(value_of(&lines, "\nhistory="));
  facts->token = token_of(value_of(&lines, "\nopener="));
  facts->marked = strstr(lines.data, "\nkind=sqlite\n") != NULL;
  facts->foreign = !facts->marked && strcspn(value_of(&lines, "\nkind="), "\n") > 0;
  facts->is_copy = strcspn(value_of(&lines, "\nrole="), "\n") > 0;
  facts->in_memory = strstr(lines.data, "\ndurability=memory\n") != NULL;
  free(facts->lost_ends.all);
  Ranges holes = {0};
  bool parsed = parse_ranges(value_of(&lines, "\nlost_ends="), &facts->lost_ends) &&
                parse_ranges(value_of(&lines, "\nlost_holes="), &holes);
  btrlog_free(lines.data);
  int rc = parsed ? cut_at_holes(db, holes) : fail_for_now(db, SQLITE_NOMEM, "out of memory");
  free(holes.all);
  return rc;
}

static int open_reader(Database *db, btrlog_error *e) {
  const char *options[] = {"archive_only", db->request.archive_only ? "true" : "false", NULL};
  btrlog_handle reader = 0;
  int code = btrlog_open_reader(db->client, db->log, options, BTRLOG_DEFAULT, &reader, e);
  btrlog_handle former = code ? 0 : atomic_exchange(&db->reader, reader);
  if (former) btrlog_close(former, BTRLOG_NO_WAIT, NULL);
  return code;
}

/* Lets db->reader read in the log's present home. The file may be ahead of that log, which find_news then tells. */
int renew_reader(Database *db) {
  btrlog_error e;
  uint64_t id = db->facts.id;
  if (open_reader(db, &e)) return log_failure(db, SQLITE_CANTOPEN, &e);
  if (db->closing) return overtaken(db, "the database is being closed"); /* which has ended only the former reader */
  int rc = learn_facts(db);
  if (db->facts.id == id) return rc;
  db->facts.id = id;
  return fail(db, SQLITE_CANTOPEN, "the log %s was deleted, and its name belongs to a new log", db->log);
}

static int refuse_missing(const Database *db, bool had_log) {
  const char *keys = db->request.has_keys ? " --key-file FILE" : "";
  if (!had_log) {
    return fail(db, SQLITE_CANTOPEN,
                "log not found; check its name and the nodes, or for a new database run: "
                "btrlog log create --kind sqlite%s %s",
                keys, db->log);
  }
  return fail(db, SQLITE_CANTOPEN,
              "log %s not found; check its name and the nodes; to start a new log from the file, remove %s and run: "
              "btrlog log create --kind sqlite%s %s",
              db->log, beside(db, "-btrlog").text, keys, db->log);
}

/* Opens db->reader. It creates a missing log if the URI asks for that, unless the file was the copy of one. */
int open_log(Database *db, bool had_log) {
  btrlog_error e;
  int code = open_reader(db, &e);
  if (code == BTRLOG_NOT_FOUND) {
    if (had_log || !db->request.creates) return refuse_missing(db, had_log);
    code = btrlog_create(db->client, db->log, NULL, BTRLOG_DEFAULT, &e);
    if (!code || code == BTRLOG_EXISTS) code = open_reader(db, &e);
  }
  return code ? log_failure(db, SQLITE_CANTOPEN, &e) : learn_facts(db);
}

/* Finds the end of the log, and renews the facts. Before a takeover, the end may be undecided, and is then 0. */
int look(Database *db, Purpose purpose, uint64_t *end) {
  bool before_takeover = purpose == TO_TAKE_OVER;
  const char *options[] = {before_takeover ? "before_takeover" : "accept_lag", purpose == TO_SHOW ? "false" : "true",
                           NULL};
  btrlog_op op = {.code = BTRLOG_OP_TAIL, .handle = db->reader, .timeout = BTRLOG_DEFAULT, .options = options};
  btrlog_result tail = {0};
  btrlog_error e;
  int code = btrlog_call(&op, &tail, &e);
  *end = tail.number;
  if (code == BTRLOG_FENCED) {
    int rc = renew_reader(db);
    return rc == SQLITE_OK ? overtaken(db, "the log has moved to another cluster") : rc;
  }
  if (code && !(before_takeover && code == BTRLOG_UNAVAILABLE)) return log_failure(db, SQLITE_CANTOPEN, &e);
  return learn_facts(db);
}

/* Fails if the log lacks records that its last transaction needs. The facts may be newer than that transaction, so only
 * a second look at the same trim proves it. */
int check_base(Database *db, const Header *last) {
  uint64_t oldest = db->facts.oldest;
  if (oldest <= 1 || last->base >= oldest) return SQLITE_OK;
  if (db->facts.doubted != oldest) {
    db->facts.doubted = oldest;
    return overtaken(db, "the log was trimmed");
  }
  return fail(db, SQLITE_CORRUPT,
              "the log %s was trimmed too far, by hand or by retention; keep any local copy, and move it to a new log",
              db->log);
}

/* Finds the log's end and its last transaction, and checks that the log still has all that the file has shown. */
int find_news(Database *db, Header *last, uint64_t *end) {
  uint64_t shown = db->last.last;
  int rc = look(db, TO_FOLLOW, end);
  if (rc == SQLITE_OK && next_lost_end(db, shown).from <= shown) {
    return fail(db, SQLITE_CORRUPT,
                "this database has shown commits that the log has lost; close it, and move the file to a new log to "
                "keep them, or move it away to restore it from the log");
  }
  if (rc == SQLITE_OK) rc = find_last(db, *end, last);
  if (rc == SQLITE_OK) rc = check_base(db, last);
  if (rc == SQLITE_OK && last->last < shown) {
    return fail(db, SQLITE_CORRUPT,
                "the log %s ends before this file; check whether it was restored from an older bucket, and keep the "
                "file if you need its commits",
                db->log);
  }
  return rc;
}

/* A reader is not refused, because it may be saving what is left. */
int check_retention(const Database *db) {
  btrlog_error e;
  btrlog_bytes lines;
  if (btrlog_state(db->reader, &lines, &e)) return log_failure(db, SQLITE_CANTOPEN, &e);
  const char *refusal = value_of(&lines, "\nretention_refusal=");
  int length = (int)strcspn(refusal, "\n");
  int rc = length ? fail(db, SQLITE_CANTOPEN, "%.*s", length, refusal) : SQLITE_OK;
  btrlog_free(lines.data);
  return rc;
}
