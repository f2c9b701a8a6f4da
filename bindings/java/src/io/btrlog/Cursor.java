package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.time.Duration;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Records for one consumer. Closing the cursor from another thread ends a wait. */
public final class Cursor extends Resource implements Iterable<LogRecord> {
  private static final long RECORDS = 128;
  private static final Word LSN = new Word(Header.RECORD, "lsn");
  private static final Word EPOCH = new Word(Header.RECORD, "epoch");
  private static final Word POSITION = new Word(Header.RECORD, "position");
  private static final Word DATA = new Word(Header.RECORD, "data");
  private static final Word SIZE = new Word(Header.RECORD, "size");

  // The library writes straight into these three, so no failure of ours can lose what it gave.
  private final MemorySegment records = Arena.ofAuto().allocate(Header.RECORD, RECORDS);
  private final MemorySegment count = Arena.ofAuto().allocate(JAVA_LONG);
  private MemorySegment buffer = Arena.ofAuto().allocate(1 << 16);

  /** The records at the front that the consumer has. Nothing that can fail follows its increase. */
  private long taken;

  private boolean ended;

  Cursor(long handle) {
    super(handle);
  }

  /** Returns nothing at the end, and if no record came in time. Zero does not wait. */
  public Optional<LogRecord> poll(Duration limit) {
    if (!fill() && !limit.isZero()) {
      request(Op.AWAIT).timeout(limit).run();
      fill();
    }
    if (!hasRecord()) {
      return Optional.empty();
    }
    Optional<LogRecord> record = Optional.of(copyNext());
    taken++;
    return record;
  }

  /**
   * Completes when {@link #poll} would not wait, or after the client's timeout. It takes no record,
   * so a future that is abandoned loses none.
   */
  public CompletableFuture<Void> readyAsync() {
    return hasRecord() ? CompletableFuture.completedFuture(null) : request(Op.AWAIT).start();
  }

  /** Tells whether the scan is complete. */
  public boolean ended() {
    return ended;
  }

  @Override
  public Iterator<LogRecord> iterator() {
    return new Iterator<>() {
      @Override
      public boolean hasNext() {
        while (!fill()) {
          request(Op.AWAIT).run();
        }
        return !ended;
      }

      @Override
      public LogRecord next() {
        if (!hasNext()) {
          throw new NoSuchElementException("the scan is complete");
        }
        LogRecord record = copyNext();
        taken++;
        return record;
      }
    };
  }

  private boolean hasRecord() {
    return taken < count.get(JAVA_LONG, 0);
  }

  private LogRecord copyNext() {
    MemorySegment raw = records.asSlice(taken * Header.RECORD.byteSize());
    long offset = DATA.get(raw) - buffer.address();
    byte[] data = buffer.asSlice(offset, SIZE.get(raw)).toArray(JAVA_BYTE);
    return new LogRecord(LSN.get(raw), EPOCH.get(raw), POSITION.get(raw), data);
  }

  /** Tells whether a record or the end is there. */
  private boolean fill() {
    if (ended || hasRecord()) {
      return true;
    }
    count.set(JAVA_LONG, 0, 0);
    taken = 0;
    try (Arena arena = Arena.ofConfined()) {
      Native.check(arena, this::take);
    }
    return ended || hasRecord();
  }

  /** Calls btrlog_next without a wait, and grows the buffer if the next record needs that. */
  private int take(long error) throws Throwable {
    long data = buffer.address();
    long size = buffer.byteSize();
    long list = records.address();
    long out = count.address();
    long now = Header.BTRLOG_NO_WAIT;
    int code = (int) Native.NEXT.invokeExact(handle, data, size, list, RECORDS, now, out, error);
    if (code == Code.SHORT_BUFFER.ordinal()) {
      buffer = Arena.ofAuto().allocate(Math.max(2 * size, SIZE.get(records)));
      return take(error);
    }
    ended = code == Code.END.ordinal();
    return ended ? 0 : code;
  }
}
