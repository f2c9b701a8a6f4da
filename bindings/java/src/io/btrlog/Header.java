package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.MemoryLayout;
import java.lang.foreign.StructLayout;
import java.util.Map;

/**
 * The constants, structs and functions that this package uses from btrlog.h and poll.h. A test
 * compares each with those headers.
 */
final class Header {
  static final long BTRLOG_NO_WAIT = 0;
  static final long BTRLOG_DEFAULT = -1;
  static final short POLLIN = 1;

  private static final MemoryLayout INT = JAVA_INT;
  private static final MemoryLayout LONG = JAVA_LONG;

  /** Pointers travel as longs, so that a call needs no segment for each. */
  private static final MemoryLayout POINTER = JAVA_LONG;

  static final StructLayout ERROR =
      struct(
          "btrlog_error",
          INT.withName("code"),
          JAVA_BYTE.withName("unknown"),
          JAVA_BYTE.withName("retryable"),
          JAVA_BYTE.withName("denied"),
          JAVA_BYTE.withName("reserved"),
          LONG.withName("retry_after_ns"),
          LONG.withName("from"),
          LONG.withName("to"),
          LONG.withName("epoch"),
          text("op", 32),
          text("log", 256),
          text("missing", 256),
          text("replaced", 256),
          text("incompatible", 512),
          text("message", 1024));

  static final StructLayout BYTES =
      struct("btrlog_bytes", POINTER.withName("data"), LONG.withName("size"));

  static final StructLayout WORDS =
      struct(
          "btrlog_words",
          LONG.withName("committed"),
          LONG.withName("position"),
          LONG.withName("ended"));

  static final StructLayout RECORD =
      struct(
          "btrlog_record",
          LONG.withName("lsn"),
          LONG.withName("epoch"),
          LONG.withName("position"),
          POINTER.withName("data"),
          LONG.withName("size"));

  static final StructLayout OP =
      struct(
          "btrlog_op",
          LONG.withName("code"),
          LONG.withName("handle"),
          LONG.withName("timeout"),
          LONG.withName("number"),
          POINTER.withName("text"),
          POINTER.withName("options"),
          POINTER.withName("records"),
          LONG.withName("count"));

  static final StructLayout RESULT =
      struct(
          "btrlog_result",
          LONG.withName("number"),
          LONG.withName("handle"),
          BYTES.withName("bytes"));

  static final StructLayout EVENT =
      struct(
          "btrlog_event",
          LONG.withName("kind"),
          LONG.withName("tag"),
          RESULT.withName("result"),
          POINTER.withName("error"));

  static final StructLayout IOVEC =
      struct("iovec", POINTER.withName("iov_base"), LONG.withName("iov_len"));

  static final StructLayout POLLFD =
      struct(
          "pollfd",
          INT.withName("fd"),
          JAVA_SHORT.withName("events"),
          JAVA_SHORT.withName("revents"));

  static final Map<String, FunctionDescriptor> FUNCTIONS =
      Map.ofEntries(
          Map.entry("btrlog_free", FunctionDescriptor.ofVoid(POINTER)),
          function("btrlog_call", POINTER, POINTER, POINTER),
          function("btrlog_close", LONG, LONG, POINTER),
          function("btrlog_heartbeat", LONG, POINTER),
          function("btrlog_progress", LONG, POINTER, POINTER),
          function("btrlog_scan", LONG, LONG, LONG, INT, POINTER, POINTER),
          function("btrlog_next", LONG, POINTER, LONG, POINTER, LONG, LONG, POINTER, POINTER),
          function("btrlog_queue_new", POINTER, POINTER, POINTER),
          function("btrlog_submit", LONG, POINTER, LONG, POINTER),
          function("btrlog_poll", LONG, POINTER, LONG, POINTER, POINTER),
          function("poll", POINTER, LONG, INT));

  private Header() {}

  /** Returns where a field begins, in bytes. */
  static long offset(StructLayout struct, String field) {
    return struct.byteOffset(MemoryLayout.PathElement.groupElement(field));
  }

  private static StructLayout struct(String name, MemoryLayout... fields) {
    return MemoryLayout.structLayout(fields).withName(name);
  }

  private static MemoryLayout text(String name, long bytes) {
    return MemoryLayout.sequenceLayout(bytes, JAVA_BYTE).withName(name);
  }

  /** Describes a function that returns an int. */
  private static Map.Entry<String, FunctionDescriptor> function(
      String name, MemoryLayout... arguments) {
    return Map.entry(name, FunctionDescriptor.of(INT, arguments));
  }
}
