/* Tells the time of a commit, and the time by which history expires. Neither rests on this host's clock alone.
 *
 * The nodes are asked once, and the steady clock carries their answer on. They are asked again only when the time of
 * day leaves that course, so a commit does not usually wait for them. The bucket's clock is not used, because a
 * client behind the nodes cannot read it. */
#include <stdlib.h>
#include <time.h>

#include "database.h"

static const int64_t ask_again_ns = 60 * SECOND_NS;

static int64_t read_clock(clockid_t which) {
  struct timespec now;
  clock_gettime(which, &now);
  return now.tv_sec * SECOND_NS + now.tv_nsec;
}

int64_t steady_ns(void) { return read_clock(CLOCK_BOOTTIME); }

static bool ask_nodes(const Database *db, int64_t timeout_ns, int64_t *now) {
  btrlog_op op = {.code = BTRLOG_OP_CLUSTER_TIME, .handle = db->reader, .timeout = timeout_ns};
  btrlog_result answer = {0};
  if (btrlog_call(&op, &answer, NULL) != BTRLOG_OK) return false;
  *now = (int64_t)answer.number;
  db->clock->origin_ns = *now - steady_ns();
  return true;
}

/* Returns how far the time of day is ahead of the nodes' time, or 0 if that is unknown. */
static int64_t skew_ns(const Clock *clock) {
  int64_t origin = clock->origin_ns;
  return origin ? read_clock(CLOCK_REALTIME) - (origin + steady_ns()) : 0;
}

static bool is_worth_asking(const Clock *clock) {
  int64_t skew = skew_ns(clock);
  if (clock->origin_ns && llabs(skew) <= CLOCK_TOLERANCE_NS) return false;
  bool has_jumped = llabs(skew - clock->known_skew_ns) > CLOCK_TOLERANCE_NS;
  return has_jumped || !clock->asked_ns || steady_ns() - clock->asked_ns > ask_again_ns;
}

/* A jump may also be a correction, as after a pause of the whole machine. Only the nodes can tell. */
static void compare_with_nodes(const Database *db) {
  Clock *clock = db->clock;
  int64_t theirs = 0;
  clock->asked_ns = steady_ns();
  ask_nodes(db, SECOND_NS, &theirs); /* without an answer, the last one still counts */
  int64_t skew = skew_ns(clock);
  clock->known_skew_ns = skew;
  if (llabs(skew) <= CLOCK_TOLERANCE_NS) return;
  sqlite3_log(SQLITE_WARNING, "this host's clock is %lld s %s the nodes' clocks, so commits get their time; set it",
              llabs(skew) / SECOND_NS, skew > 0 ? "ahead of" : "behind");
}

uint64_t checked_now_ns(const Database *db) {
  if (is_worth_asking(db->clock)) compare_with_nodes(db);
  int64_t own = read_clock(CLOCK_REALTIME);
  int64_t origin = db->clock->origin_ns;
  int64_t theirs = origin + steady_ns();
  return !origin || llabs(own - theirs) <= CLOCK_TOLERANCE_NS ? own : theirs;
}

uint64_t agreed_now_ns(const Database *db) {
  int64_t theirs = 0;
  if (!ask_nodes(db, BTRLOG_DEFAULT, &theirs)) return 0;
  int64_t own = read_clock(CLOCK_REALTIME);
  return own < theirs ? own : theirs;
}
