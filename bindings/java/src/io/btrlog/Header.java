package io.btrlog;

import static io.btrlog.Layout.field;
import static io.btrlog.Layout.struct;
import static io.btrlog.Layout.word;

/** The constants and structs that this package uses from btrlog.h. A test compares each with it. */
final class Header {
  static final long BTRLOG_NO_WAIT = 0;
  static final long BTRLOG_DEFAULT = -1;

  static final Layout ERROR =
      struct(
          "btrlog_error",
          field("code", Integer.BYTES),
          field("unknown", 1),
          field("retryable", 1),
          field("denied", 1),
          field("reserved", 1),
          word("retry_after_ns"),
          word("from"),
          word("to"),
          word("epoch"),
          field("op", 32),
          field("log", 256),
          field("missing", 256),
          field("replaced", 256),
          field("incompatible", 512),
          field("message", 1024));

  static final Layout BYTES = struct("btrlog_bytes", word("data"), word("size"));

  static final Layout WORDS =
      struct("btrlog_words", word("committed"), word("position"), word("ended"));

  static final Layout RECORD =
      struct(
          "btrlog_record",
          word("lsn"),
          word("epoch"),
          word("position"),
          word("data"),
          word("size"));

  static final Layout OP =
      struct(
          "btrlog_op",
          word("code"),
          word("handle"),
          word("timeout"),
          word("number"),
          word("text"),
          word("options"),
          word("records"),
          word("count"));

  static final Layout RESULT =
      struct("btrlog_result", word("number"), word("handle"), BYTES.named("bytes"));

  static final Layout EVENT =
      struct("btrlog_event", word("kind"), word("tag"), RESULT.named("result"), word("error"));

  static final Layout IOVEC = struct("iovec", word("iov_base"), word("iov_len"));

  private Header() {}
}
