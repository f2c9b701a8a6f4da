package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** A btrlog_op, and the two ways to run it. */
final class Request<T> {
  private static final Word CODE = new Word(Header.OP, "code");
  private static final Word HANDLE = new Word(Header.OP, "handle");
  private static final Word TIMEOUT = new Word(Header.OP, "timeout");
  private static final Word NUMBER = new Word(Header.OP, "number");
  private static final Word TEXT = new Word(Header.OP, "text");
  private static final Word OPTIONS = new Word(Header.OP, "options");
  private static final Word RECORDS = new Word(Header.OP, "records");
  private static final Word COUNT = new Word(Header.OP, "count");
  private static final Word IOV_BASE = new Word(Header.IOVEC, "iov_base");
  private static final Word IOV_LEN = new Word(Header.IOVEC, "iov_len");

  private final Op op;
  private final long handle;
  private final Function<Result, T> convert;
  private long timeout = Header.BTRLOG_DEFAULT;
  private long number;
  private String text;
  private Map<String, String> options = Map.of();
  private List<byte[]> records = List.of();

  Request(Op op, long handle, Function<Result, T> convert) {
    this.op = op;
    this.handle = handle;
    this.convert = convert;
  }

  /** Refuses -1, which the library would take for the highest number, and trim everything. */
  static long unsigned(long value) {
    if (value < 0) {
      throw new IllegalArgumentException(value + " is neither an LSN nor a position");
    }
    return value;
  }

  Request<T> timeout(Duration limit) {
    timeout =
        limit == null ? Header.BTRLOG_DEFAULT : Math.max(0, TimeUnit.NANOSECONDS.convert(limit));
    return this;
  }

  Request<T> number(long value) {
    number = unsigned(value);
    return this;
  }

  Request<T> text(String value) {
    text = value;
    return this;
  }

  Request<T> options(Map<String, String> values) {
    options = values;
    return this;
  }

  Request<T> records(List<byte[]> values) {
    records = values;
    return this;
  }

  /** Blocks. A virtual thread waits for a future, because a native call would pin it. */
  T run() {
    if (!Thread.currentThread().isVirtual()) {
      return call(timeout);
    }
    try {
      return start().join();
    } catch (CompletionException e) {
      if (e.getCause() instanceof Error cause) {
        throw cause;
      }
      throw e.getCause() instanceof BtrLogException cause ? cause : e;
    }
  }

  /** Never blocks. An append that finds room, or a read from memory, needs no dispatcher. */
  CompletableFuture<T> start() {
    if (op == Op.APPEND || op == Op.APPEND_AT || op == Op.READ) {
      try {
        return CompletableFuture.completedFuture(call(Header.BTRLOG_NO_WAIT));
      } catch (BtrLogException e) {
        if (timeout == Header.BTRLOG_NO_WAIT || !e.retryable()) {
          return CompletableFuture.failedFuture(e);
        }
      } catch (OutOfMemoryError e) {
        if (op != Op.READ) {
          throw e;
        }
        return CompletableFuture.failedFuture(e); // as if the record had come from the dispatcher
      }
    }
    try (Arena arena = Arena.ofConfined()) {
      long raw = encode(arena, timeout);
      Pending<T> waiter = new Pending<>(convert);
      dispatcher(waiter).submit(arena, raw, waiter);
      return waiter.future;
    } catch (BtrLogException e) {
      return CompletableFuture.failedFuture(e);
    }
  }

  /** Without a queue, the records may still commit, and a close releases its handle. */
  private Dispatcher dispatcher(Pending<T> waiter) {
    try {
      return Dispatcher.expect(waiter);
    } catch (BtrLogException e) {
      if (op == Op.CLOSE) {
        Native.discard(handle);
      }
      throw op == Op.SYNC || op == Op.CLOSE ? e.inDoubt(op, number) : e;
    }
  }

  private T call(long limit) {
    try (Arena arena = Arena.ofConfined()) {
      long raw = encode(arena, limit);
      MemorySegment result = arena.allocate(Header.RESULT);
      Native.check(arena, error -> (int) Native.CALL.invokeExact(raw, result.address(), error));
      return convert.apply(Result.take(result));
    }
  }

  private long encode(Arena arena, long limit) {
    // One block holds the operation, its records' vectors, and the list of options. The last word
    // stays zero, and ends that list.
    int count = records.size();
    long vectorsAt = Header.OP.byteSize();
    long optionsAt = vectorsAt + Header.IOVEC.byteSize() * count;
    long size = optionsAt + (2L * options.size() + 1) * Long.BYTES;
    MemorySegment block = arena.allocate(size, Header.OP.byteAlignment());
    CODE.set(block, op.ordinal());
    HANDLE.set(block, handle);
    TIMEOUT.set(block, limit);
    NUMBER.set(block, number);
    TEXT.set(block, text == null ? 0 : string(arena, text));
    OPTIONS.set(block, block.address() + optionsAt);
    RECORDS.set(block, block.address() + vectorsAt);
    COUNT.set(block, count);
    for (int i = 0; i < count; i++) {
      byte[] record = records.get(i);
      MemorySegment vector = block.asSlice(vectorsAt + Header.IOVEC.byteSize() * i);
      IOV_BASE.set(vector, arena.allocateFrom(JAVA_BYTE, record).address());
      IOV_LEN.set(vector, record.length);
    }
    long at = optionsAt / Long.BYTES;
    for (var option : options.entrySet()) {
      block.setAtIndex(JAVA_LONG, at++, string(arena, option.getKey()));
      block.setAtIndex(JAVA_LONG, at++, string(arena, option.getValue()));
    }
    return block.address();
  }

  private static long string(Arena arena, String value) {
    if (value.indexOf(0) >= 0) {
      throw new IllegalArgumentException("a name or an option has a zero byte");
    }
    return arena.allocateFrom(value).address();
  }
}
