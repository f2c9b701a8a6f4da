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
  private static final int SHORT_BUFFER = 17;
  private static final int END = 18;

  // A btrlog_record has the LSN, the epoch, the position, and the address and size of the data.
  private static final long RECORD_WORDS = 5;
  private static final long RECORD_BYTES = RECORD_WORDS * Long.BYTES;
  private static final int DATA_WORD = 3;
  private static final int SIZE_WORD = 4;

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
      MemorySegment records = arena.allocate(JAVA_LONG, RECORD_WORDS * RECORDS);
      MemorySegment count = arena.allocate(JAVA_LONG);
      Native.check(arena, error -> take(records, count.address(), error));
      for (long i = 0; i < Native.word(count, 0); i++) {
        long[] r = records.asSlice(RECORD_BYTES * i, RECORD_BYTES).toArray(JAVA_LONG);
        long offset = r[DATA_WORD] - buffer.address();
        byte[] data = buffer.asSlice(offset, r[SIZE_WORD]).toArray(JAVA_BYTE);
        ready.add(new LogRecord(r[0], r[1], r[2], data));
      }
    }
    return ended || !ready.isEmpty();
  }

  /** Calls btrlog_next without a wait, and grows the buffer if the next record needs that. */
  private int take(MemorySegment records, long count, long error) throws Throwable {
    long data = buffer.address();
    long size = buffer.byteSize();
    long list = records.address();
    int code = (int) Native.NEXT.invokeExact(handle, data, size, list, RECORDS, 0L, count, error);
    if (code == SHORT_BUFFER) {
      buffer = Arena.ofAuto().allocate(Math.max(2 * size, Native.word(records, SIZE_WORD)));
      return take(records, count, error);
    }
    ended = code == END;
    return ended ? 0 : code;
  }
}
