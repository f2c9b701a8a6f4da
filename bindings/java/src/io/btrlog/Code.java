package io.btrlog;

/** A btrlog_code, whose value is the ordinal. A test compares it with btrlog.h. */
enum Code {
  OK,
  FENCED,
  WRITER_ACTIVE,
  UNAVAILABLE,
  OVERLOADED,
  DENIED,
  WINDOW_FULL,
  TRIMMED,
  DATA_LOSS,
  TOO_LARGE,
  NOT_FOUND,
  EXISTS,
  CLOSED,
  INVALID,
  KEY,
  TAMPERED,
  FORKED,
  SHORT_BUFFER,
  END,
  HELD,
}
