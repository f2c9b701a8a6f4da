package io.btrlog;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;

/** A failed call. Look at {@link #unknown} before you assume that nothing happened. */
public final class BtrLogException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private static final int CODE_AT = Header.ERROR.offset("code");
  private static final int UNKNOWN_AT = Header.ERROR.offset("unknown");
  private static final int RETRYABLE_AT = Header.ERROR.offset("retryable");
  private static final int DENIED_AT = Header.ERROR.offset("denied");
  private static final int OP_AT = Header.ERROR.offset("op");
  private static final int LOG_AT = Header.ERROR.offset("log");
  private static final int MISSING_AT = Header.ERROR.offset("missing");
  private static final int REPLACED_AT = Header.ERROR.offset("replaced");
  private static final int INCOMPATIBLE_AT = Header.ERROR.offset("incompatible");
  private static final int MESSAGE_AT = Header.ERROR.offset("message");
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

  private BtrLogException(ByteBuffer error) {
    super(text(error, MESSAGE_AT));
    raw = new long[Header.ERROR.size() / Long.BYTES];
    error.asLongBuffer().get(raw);
  }

  /** Copies the btrlog_error at an address. */
  static BtrLogException at(long address) {
    return new BtrLogException(Native.at(address, Header.ERROR.size()));
  }

  /** Returns this failure as that of a sync up to an LSN, or of a close. */
  BtrLogException inDoubt(Op op, long lsn) {
    ByteBuffer copy = copy();
    copy.put(UNKNOWN_AT, (byte) 1);
    copy.put(RETRYABLE_AT, (byte) (op == Op.SYNC && retryable() ? 1 : 0));
    TO.set(copy, 0, lsn);
    return new BtrLogException(copy);
  }

  /** Returns what went wrong. */
  public Kind kind() {
    int code = copy().getInt(CODE_AT);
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
    return text(copy(), OP_AT);
  }

  /** Returns the log's name. */
  public String log() {
    return text(copy(), LOG_AT);
  }

  /** Returns the nodes that did not reply. */
  public List<String> missing() {
    return text(copy(), MISSING_AT).replace(',', '\n').lines().toList();
  }

  /** Returns those of them that have lost their disk. */
  public List<String> replaced() {
    return text(copy(), REPLACED_AT).replace(',', '\n').lines().toList();
  }

  /** Returns those that never will reply, as {@code node=reason}. */
  public List<String> incompatible() {
    return text(copy(), INCOMPATIBLE_AT).lines().toList();
  }

  private ByteBuffer copy() {
    ByteBuffer copy = ByteBuffer.allocate(Header.ERROR.size()).order(ByteOrder.nativeOrder());
    copy.asLongBuffer().put(raw);
    return copy;
  }

  private long number(Word field) {
    return field.get(copy(), 0);
  }

  private boolean flag(int offset) {
    return copy().get(offset) != 0;
  }

  private static String text(ByteBuffer error, int offset) {
    int length = 0;
    while (error.get(offset + length) != 0) {
      length++;
    }
    byte[] text = new byte[length];
    error.get(offset, text);
    return new String(text, StandardCharsets.UTF_8);
  }
}
