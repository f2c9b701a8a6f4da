package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Iterator;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;

/** Records for one consumer. Closing the cursor from another thread ends a wait. */
public final class Cursor extends Resource implements Iterable<LogRecord> {
  private static final long RECORDS = 128;
  private static final Word LSN = new Word(Header.RECORD, "lsn");
  private static final Word EPOCH = new Word(Header.RECORD, "epoch");
  private static final Word POSITION = new Word(Header.RECORD, "position");
  private static final Word DATA = new Word(Header.RECORD, "data");
  private static final Word SIZE = new Word(Header.RECORD, "size");

  private final Queue<LogRecord> ready = new ArrayDeque<>();
  private MemorySegment buffer = Arena.ofAuto().allocate(1 << 16);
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
    return Optional.ofNullable(ready.poll());
  }

  /**
   * Completes when {@link #poll} would not wait, or after the client's timeout. It takes no record,
   * so a future that is abandoned loses none.
   */
  public CompletableFuture<Void> readyAsync() {
    return ready.isEmpty() ? request(Op.AWAIT).start() : CompletableFuture.completedFuture(null);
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
        hasNext();
        return ready.remove();
      }
    };
  }

  /** Tells whether a record or the end is there. */
  private boolean fill() {
    if (ended || !ready.isEmpty()) {
      return true;
    }
    try (Arena arena = Arena.ofConfined()) {
      MemorySegment records = arena.allocate(Header.RECORD, RECORDS);
      MemorySegment count = arena.allocate(JAVA_LONG);
      Native.check(arena, error -> take(records, count.address(), error));
      for (long i = 0; i < count.get(JAVA_LONG, 0); i++) {
        MemorySegment raw = records.asSlice(i * Header.RECORD.byteSize());
        long offset = DATA.get(raw) - buffer.address();
        byte[] data = buffer.asSlice(offset, SIZE.get(raw)).toArray(JAVA_BYTE);
        ready.add(new LogRecord(LSN.get(raw), EPOCH.get(raw), POSITION.get(raw), data));
      }
    }
    return ended || !ready.isEmpty();
  }

  /** Calls btrlog_next without a wait, and grows the buffer if the next record needs that. */
  private int take(MemorySegment records, long count, long error) throws Throwable {
    long data = buffer.address();
    long size = buffer.byteSize();
    long list = records.address();
    long now = Header.BTRLOG_NO_WAIT;
    int code = (int) Native.NEXT.invokeExact(handle, data, size, list, RECORDS, now, count, error);
    if (code == Code.SHORT_BUFFER.ordinal()) {
      buffer = Arena.ofAuto().allocate(Math.max(2 * size, SIZE.get(records)));
      return take(records, count, error);
    }
    ended = code == Code.END.ordinal();
    return ended ? 0 : code;
  }
}
