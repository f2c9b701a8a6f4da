/* Reads durations and booleans as docs/OPERATIONS.md describes them. The tests hold this file and Go's package
 * notation to one table of examples. Nothing here depends on the locale, which belongs to the host. */
#include <string.h>

#include "database.h"

#define SPACES " \t\r\n"
#define DIGITS "0123456789"

static const double century_ms = 100 * 365 * 864e5;

static const char *skip_spaces(const char *at) { return at + strspn(at, SPACES); }

static bool is_digit(char c) { return c >= '0' && c <= '9'; }

/* Looks for a word among names that spaces separate. Capitals do not count. */
static bool is_among(const char *word, size_t length, const char *names) {
  while (*names) {
    size_t name_length = strcspn(names, " ");
    if (name_length == length && sqlite3_strnicmp(word, names, (int)length) == 0) return true;
    names = skip_spaces(names + name_length);
  }
  return false;
}

/* Reports whether the whole text is one of the names. */
static bool is_only(const char *text, const char *names) {
  const char *word = skip_spaces(text);
  size_t length = strcspn(word, SPACES);
  return *skip_spaces(word + length) == '\0' && is_among(word, length, names);
}

/* Returns a negative number if there is no digit. */
static double take_number(const char **at) {
  const char *first_digit = **at == '.' ? *at + 1 : *at;
  if (!is_digit(*first_digit)) return -1;

  double number = 0;
  for (; is_digit(**at); ++*at) number = 10 * number + (**at - '0');
  if (**at == '.') ++*at;
  double place = 1;
  for (; is_digit(**at); ++*at) {
    place /= 10;
    number += place * (**at - '0');
  }
  return number;
}

/* Returns the milliseconds of a unit, or 0. */
static double take_unit(const char **at) {
  static const struct {
    const char *names;
    double ms;
  } units[] = {
      {"ns", 1e-6},
      {"us µs μs", 1e-3}, /* with the micro sign, and with the Greek letter */
      {"ms", 1},
      {"s sec secs second seconds", 1e3},
      {"m min mins minute minutes", 6e4},
      {"h hr hrs hour hours", 36e5},
      {"d day days", 864e5},
      {"w week weeks", 7 * 864e5},
  };
  const char *word = skip_spaces(*at);
  size_t length = strcspn(word, SPACES DIGITS ".");
  *at = skip_spaces(word + length);

  if (length == 1 && *word == 'M') return 0; /* minutes or months */
  for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
    if (is_among(word, length, units[i].names)) return units[i].ms;
  }
  return 0;
}

/* Takes a duration from 0 to 100 years. It rounds up, so that only zero gives zero. */
bool parse_duration(const char *text, int64_t *ms) {
  if (is_only(text, "0 +0")) {
    *ms = 0;
    return true;
  }
  text = skip_spaces(text);
  if (*text == '+') text++;

  double sum = 0;
  do {
    double number = take_number(&text);
    double unit = take_unit(&text);
    if (number < 0 || unit == 0) return false;
    sum += number * unit;
  } while (*text);
  if (sum > century_ms) return false;

  /* Less than a nanosecond is an error of the arithmetic. Adding almost 1 instead would carry in a large sum. */
  *ms = (int64_t)sum;
  if (sum - (double)*ms >= 1e-6) ++*ms;
  return true;
}

bool parse_boolean(const char *text, bool *value) {
  *value = is_only(text, "true t yes y on 1");
  return *value || is_only(text, "false f no n off 0");
}
