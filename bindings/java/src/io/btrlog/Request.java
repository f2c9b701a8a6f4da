package io.btrlog;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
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

  // A call's memory has the operation, its result, its records' vectors, the list of options, and
  // then the bytes of the records and the texts.
  private static final int RESULT_AT = Header.OP.size();
  private static final int VECTORS_AT = RESULT_AT + Header.RESULT.size();
  private static final byte[][] NONE = {};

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
    if (!Threads.onVirtualThread()) {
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

  /** Runs an operation that never waits, on any kind of thread. */
  T now() {
    return call(Header.BTRLOG_NO_WAIT);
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
    try (Scratch memory = encode(timeout)) {
      Pending<T> waiter = new Pending<>(convert);
      dispatcher(waiter).submit(memory, waiter);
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
    try (Scratch memory = encode(limit)) {
      memory.check(Native.btrlogCall(memory.address, memory.address + RESULT_AT, memory.error));
      return convert.apply(Result.take(memory.bytes(), RESULT_AT));
    }
  }

  /** Returns memory that begins with the operation. */
  private Scratch encode(long limit) {
    byte[][] batch = records.toArray(NONE);
    byte[][] texts = texts();
    long optionsAt = VECTORS_AT + (long) Header.IOVEC.size() * batch.length;
    long dataAt = optionsAt + (long) Long.BYTES * Math.max(1, texts.length);
    Scratch memory = Scratch.take(dataAt + size(batch) + size(texts));
    try {
      ByteBuffer raw = memory.bytes();
      CODE.set(raw, 0, op.ordinal());
      HANDLE.set(raw, 0, handle);
      TIMEOUT.set(raw, 0, limit);
      NUMBER.set(raw, 0, number);
      OPTIONS.set(raw, 0, memory.address + optionsAt);
      RECORDS.set(raw, 0, memory.address + VECTORS_AT);
      COUNT.set(raw, 0, batch.length);
      putTexts(memory, texts, Math.toIntExact(optionsAt), putRecords(memory, batch, dataAt));
      return memory;
    } catch (RuntimeException | Error e) {
      memory.close();
      throw e;
    }
  }

  /** Returns where their bytes end. */
  private static long putRecords(Scratch memory, byte[][] batch, long dataAt) {
    int vector = VECTORS_AT;
    for (byte[] record : batch) {
      IOV_BASE.set(memory.bytes(), vector, memory.put(dataAt, record));
      IOV_LEN.set(memory.bytes(), vector, record.length);
      vector += Header.IOVEC.size();
      dataAt += record.length;
    }
    return dataAt;
  }

  /** The first of the texts is the operation's own. A null pointer ends the list of the others. */
  private static void putTexts(Scratch memory, byte[][] texts, int listAt, long dataAt) {
    TEXT.set(memory.bytes(), 0, 0);
    for (int i = 0; i < texts.length; i++) {
      long address = memory.put(dataAt, texts[i]);
      dataAt += texts[i].length;
      if (i == 0) {
        TEXT.set(memory.bytes(), 0, address);
      } else {
        memory.bytes().putLong(listAt, address);
        listAt += Long.BYTES;
      }
    }
    memory.bytes().putLong(listAt, 0);
  }

  /** Returns the operation's text, and the names and values of its options, or nothing at all. */
  private byte[][] texts() {
    if (text == null && options.isEmpty()) {
      return NONE;
    }
    List<byte[]> all = new ArrayList<>();
    all.add(string(text == null ? "" : text));
    for (var option : options.entrySet()) {
      all.add(string(option.getKey()));
      all.add(string(option.getValue()));
    }
    return all.toArray(NONE);
  }

  private static byte[] string(String value) {
    if (value.indexOf(0) >= 0) {
      throw new IllegalArgumentException("a name or an option has a zero byte");
    }
    return value.concat("\0").getBytes(StandardCharsets.UTF_8);
  }

  private static long size(byte[][] parts) {
    long size = 0;
    for (byte[] part : parts) {
      size += part.length;
    }
    return size;
  }
}
