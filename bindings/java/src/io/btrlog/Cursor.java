package io.btrlog;

import java.lang.invoke.VarHandle;
import java.lang.ref.Reference;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Records for one consumer. Closing the cursor from another thread ends a wait. */
public final class Cursor extends Resource implements Iterable<LogRecord> {
  private static final int RECORDS = 128;
  private static final Word LSN = new Word(Header.RECORD, "lsn");
  private static final Word EPOCH = new Word(Header.RECORD, "epoch");
  private static final Word POSITION = new Word(Header.RECORD, "position");
  private static final Word DATA = new Word(Header.RECORD, "data");
  private static final Word SIZE = new Word(Header.RECORD, "size");

  // The library writes straight into these three, so no failure of ours can lose what it gave.
  private final ByteBuffer records = Native.lasting(RECORDS * Header.RECORD.size());
  private final ByteBuffer count = Native.lasting(Long.BYTES);
  private ByteBuffer buffer = Native.lasting(1 << 16);

  private long bufferAddress = Native.addressOf(buffer);

  /** The records at the front that the consumer has. Nothing that can fail follows its increase. */
  private int taken;

  private boolean ended;

  /** The word of BTRLOG_OP_RECALLS. */
  private final ByteBuffer recalls;

  /** What that word was before the batch. */
  private long recalled;

  Cursor(long handle) {
    super(handle);
    recalls = findRecalls();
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
    putBackIfRecalled();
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

  private ByteBuffer findRecalls() {
    try {
      return Native.at(request(Op.RECALLS, Result::number).now(), Long.BYTES);
    } catch (BtrLogException e) {
      return ByteBuffer.allocate(Long.BYTES); // An older library recalls nothing.
    }
  }

  /** The fence keeps the compiler from moving the load out of the consumer's loop. */
  private long recalls() {
    long word = recalls.getLong(0);
    VarHandle.acquireFence();
    return word;
  }

  /** The rest of the batch may have been destroyed, which the library decides. */
  private void putBackIfRecalled() {
    if (recalls() != recalled && hasRecord()) {
      request(Op.PUT_BACK).number(LSN.get(records, taken * Header.RECORD.size())).now();
      count.putLong(0, 0);
    }
  }

  private boolean hasRecord() {
    return taken < count.getLong(0);
  }

  private LogRecord copyNext() {
    int at = taken * Header.RECORD.size();
    byte[] data = new byte[(int) SIZE.get(records, at)];
    buffer.get((int) (DATA.get(records, at) - bufferAddress), data);
    long position = POSITION.get(records, at);
    return new LogRecord(LSN.get(records, at), EPOCH.get(records, at), position, data);
  }

  /** Tells whether a record or the end is there. */
  private boolean fill() {
    putBackIfRecalled();
    if (ended || hasRecord()) {
      return true;
    }
    count.putLong(0, 0);
    taken = 0;
    recalled = recalls();
    try (Scratch memory = Scratch.take(0)) {
      memory.check(take(memory.error));
    }
    return ended || hasRecord();
  }

  /** Calls btrlog_next without a wait, and grows the buffer if the next record needs that. */
  private int take(long error) {
    int size = buffer.capacity();
    long list = Native.addressOf(records);
    long out = Native.addressOf(count);
    long now = Header.BTRLOG_NO_WAIT;
    int code = Native.btrlogNext(handle, bufferAddress, size, list, RECORDS, now, out, error);
    Reference.reachabilityFence(this); // The collector must not free the buffers during the call.
    if (code == Code.SHORT_BUFFER.ordinal()) {
      ByteBuffer larger = Native.lasting(Math.max(2 * size, (int) SIZE.get(records, 0)));
      bufferAddress = Native.addressOf(larger);
      buffer = larger;
      return take(error);
    }
    ended = code == Code.END.ordinal();
    return ended ? 0 : code;
  }
}
