package io.btrlog;

import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.time.Duration;
import java.util.List;

/** A failed call. Look at {@link #unknown} before you assume that nothing happened. */
public final class BtrLogException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private static final long CODE_AT = Header.offset(Header.ERROR, "code");
  private static final long UNKNOWN_AT = Header.offset(Header.ERROR, "unknown");
  private static final long RETRYABLE_AT = Header.offset(Header.ERROR, "retryable");
  private static final long DENIED_AT = Header.offset(Header.ERROR, "denied");
  private static final long OP_AT = Header.offset(Header.ERROR, "op");
  private static final long LOG_AT = Header.offset(Header.ERROR, "log");
  private static final long MISSING_AT = Header.offset(Header.ERROR, "missing");
  private static final long REPLACED_AT = Header.offset(Header.ERROR, "replaced");
  private static final long INCOMPATIBLE_AT = Header.offset(Header.ERROR, "incompatible");
  private static final long MESSAGE_AT = Header.offset(Header.ERROR, "message");
  private static final Word RETRY_AFTER_NS = new Word(Header.ERROR, "retry_after_ns");
  private static final Word FROM = new Word(Header.ERROR, "from");
  private static final Word TO = new Word(Header.ERROR, "to");
  private static final Word EPOCH = new Word(Header.ERROR, "epoch");

  /** What went wrong. */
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
    raw = error.asSlice(0, Header.ERROR).toArray(ValueLayout.JAVA_LONG);
  }

  /** Returns this failure as that of a sync up to an LSN, or of a close. */
  BtrLogException inDoubt(Op op, long lsn) {
    MemorySegment copy = MemorySegment.ofArray(raw.clone());
    copy.set(ValueLayout.JAVA_BOOLEAN, UNKNOWN_AT, true);
    copy.set(ValueLayout.JAVA_BOOLEAN, RETRYABLE_AT, op == Op.SYNC && retryable());
    TO.set(copy, lsn);
    return new BtrLogException(copy);
  }

  /** Returns what went wrong. */
  public Kind kind() {
    int code = MemorySegment.ofArray(raw).get(ValueLayout.JAVA_INT, CODE_AT);
    if (code >= Code.values().length) {
      return Kind.OTHER;
    }
    // There is no default, so that a new code does not compile until it has a kind.
    return switch (Code.values()[code]) {
      case OK, SHORT_BUFFER, END -> Kind.OTHER;
      case FENCED -> Kind.FENCED;
      case WRITER_ACTIVE -> Kind.WRITER_ACTIVE;
      case UNAVAILABLE -> Kind.UNAVAILABLE;
      case OVERLOADED -> Kind.OVERLOADED;
      case DENIED -> Kind.DENIED;
      case WINDOW_FULL -> Kind.WINDOW_FULL;
      case TRIMMED -> Kind.TRIMMED;
      case DATA_LOSS -> Kind.DATA_LOSS;
      case TOO_LARGE -> Kind.TOO_LARGE;
      case NOT_FOUND -> Kind.NOT_FOUND;
      case EXISTS -> Kind.EXISTS;
      case CLOSED -> Kind.CLOSED;
      case INVALID -> Kind.INVALID;
      case KEY -> Kind.KEY;
      case TAMPERED -> Kind.TAMPERED;
      case FORKED -> Kind.FORKED;
      case HELD -> Kind.HELD;
    };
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
    return Duration.ofNanos(number(RETRY_AFTER_NS));
  }

  /** Returns the first affected LSN, or 0. */
  public long from() {
    return number(FROM);
  }

  /** Returns the last affected LSN, or 0. */
  public long to() {
    return number(TO);
  }

  /** Returns the writer's epoch; after a fence, that of the new writer if it is known. */
  public long epoch() {
    return number(EPOCH);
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

  private long number(Word field) {
    return field.get(MemorySegment.ofArray(raw));
  }

  private boolean flag(long offset) {
    return MemorySegment.ofArray(raw).get(ValueLayout.JAVA_BYTE, offset) != 0;
  }

  private String text(long offset) {
    return MemorySegment.ofArray(raw).getString(offset);
  }
}
