package io.btrlog;

import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.time.Duration;
import java.util.List;

/** A failed call. Look at {@link #unknown} before you assume that nothing happened. */
public final class BtrLogException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** The size of a btrlog_error. */
  static final long BYTES = 2376;

  // Its flags and texts, by their offsets in bytes.
  private static final long UNKNOWN_AT = 4;
  private static final long RETRYABLE_AT = 5;
  private static final long DENIED_AT = 6;
  private static final long OP_AT = 40;
  private static final long LOG_AT = 72;
  private static final long MISSING_AT = 328;
  private static final long REPLACED_AT = 584;
  private static final long INCOMPATIBLE_AT = 840;
  private static final long MESSAGE_AT = 1352;

  // Its numbers, by their indexes in words.
  private static final int RETRY_AFTER_WORD = 1;
  private static final int FROM_WORD = 2;
  private static final int TO_WORD = 3;
  private static final int EPOCH_WORD = 4;

  /** The two codes before this one concern only cursors, and have no kind. */
  private static final int HELD_CODE = 19;

  /** What went wrong, in the order of the codes in btrlog.h. */
  public enum Kind {
    /** A kind that a newer library has added. */
    OTHER,
    /** Another writer has opened the log: stop writing. */
    FENCED,
    /** The writer was not silent for long enough. Nothing changed. */
    WRITER_ACTIVE,
    /** The nodes or the object store did not reply in time. */
    UNAVAILABLE,
    /** A quota is used up: wait, and try again. */
    OVERLOADED,
    /** The credentials are missing, expired or insufficient. */
    DENIED,
    /** Too much is uncommitted: sync, and try again. */
    WINDOW_FULL,
    /** The records were removed by a trim or by retention. */
    TRIMMED,
    /** Committed records are missing: alert an operator. */
    DATA_LOSS,
    /** A record or a batch exceeds a limit. */
    TOO_LARGE,
    /** There is no such log, or the LSN is not committed yet. */
    NOT_FOUND,
    /** A log has this name already. */
    EXISTS,
    /** This process has closed the object or its client. */
    CLOSED,
    /** An argument or an option is not allowed. */
    INVALID,
    /** The client's keys do not match the log. */
    KEY,
    /** An encrypted record was changed: alert an operator. */
    TAMPERED,
    /** This process was forked from one that had used the library. */
    FORKED,
    /** A hold forbids the trim or the deletion. */
    HELD,
  }

  /** A copy of the btrlog_error. */
  private final long[] raw;

  BtrLogException(MemorySegment error) {
    super(error.getString(MESSAGE_AT));
    raw = error.asSlice(0, BYTES).toArray(ValueLayout.JAVA_LONG);
  }

  /** Returns this failure as that of a sync up to an LSN, or of a close. */
  BtrLogException inDoubt(Op op, long lsn) {
    MemorySegment copy = MemorySegment.ofArray(raw.clone());
    copy.set(ValueLayout.JAVA_BOOLEAN, UNKNOWN_AT, true);
    copy.set(ValueLayout.JAVA_BOOLEAN, RETRYABLE_AT, op == Op.SYNC && retryable());
    copy.setAtIndex(ValueLayout.JAVA_LONG, TO_WORD, lsn);
    return new BtrLogException(copy);
  }

  /** Returns what went wrong. */
  public Kind kind() {
    int code = MemorySegment.ofArray(raw).get(ValueLayout.JAVA_INT, 0);
    return code == HELD_CODE ? Kind.HELD : Kind.values()[code <= Kind.FORKED.ordinal() ? code : 0];
  }

  /** Tells whether the operation may have taken effect, or may still. */
  public boolean unknown() {
    return flag(UNKNOWN_AT);
  }

  /** Tells whether the same call may succeed later. */
  public boolean retryable() {
    return flag(RETRYABLE_AT);
  }

  /** Tells whether the credentials are a cause, even if the kind is UNAVAILABLE. */
  public boolean denied() {
    return flag(DENIED_AT);
  }

  /** Returns the time until the quota allows the call. */
  public Duration retryAfter() {
    return Duration.ofNanos(raw[RETRY_AFTER_WORD]);
  }

  /** Returns the first affected LSN, or 0. */
  public long from() {
    return raw[FROM_WORD];
  }

  /** Returns the last affected LSN, or 0. */
  public long to() {
    return raw[TO_WORD];
  }

  /** Returns the writer's epoch; after a fence, that of the new writer if it is known. */
  public long epoch() {
    return raw[EPOCH_WORD];
  }

  /** Returns the operation. */
  public String op() {
    return text(OP_AT);
  }

  /** Returns the log's name. */
  public String log() {
    return text(LOG_AT);
  }

  /** Returns the nodes that did not reply. */
  public List<String> missing() {
    return text(MISSING_AT).replace(',', '\n').lines().toList();
  }

  /** Returns those of them that have lost their disk. */
  public List<String> replaced() {
    return text(REPLACED_AT).replace(',', '\n').lines().toList();
  }

  /** Returns those that never will reply, as {@code node=reason}. */
  public List<String> incompatible() {
    return text(INCOMPATIBLE_AT).lines().toList();
  }

  private boolean flag(long offset) {
    return MemorySegment.ofArray(raw).get(ValueLayout.JAVA_BYTE, offset) != 0;
  }

  private String text(long offset) {
    return MemorySegment.ofArray(raw).getString(offset);
  }
}
