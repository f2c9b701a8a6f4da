package io.btrlog;

import java.lang.foreign.MemorySegment;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;

/** An operation in the queue. Its future completes even if the heap is full for a while. */
final class Pending<T> {
  private static final Word ERROR = new Word(Header.EVENT, "error");
  private static final long RESULT_AT = Header.offset(Header.EVENT, "result");
  private static final long PAUSE_NANOSECONDS = 10_000_000;
  private static final AtomicLong TAGS = new AtomicLong();

  /** It is boxed once, so that its removal from a map needs no memory. */
  final Long tag = TAGS.incrementAndGet();

  final CompletableFuture<T> future = new CompletableFuture<>();

  private final ClassLoader callersLoader = Thread.currentThread().getContextClassLoader();
  private final Function<Result, T> convert;
  private Result result;
  private T value;
  private Throwable failure;

  Pending(Function<Result, T> convert) {
    this.convert = convert;
  }

  /** Gives the program time to free some of its heap. */
  static void awaitMemory() {
    LockSupport.parkNanos(PAUSE_NANOSECONDS);
  }

  /** Copies the outcome, and frees the library's memory. After an error, call it again. */
  void receive(MemorySegment event) {
    MemorySegment raw = event.asSlice(RESULT_AT);
    if (result == null && failure == null) {
      copy(ERROR.get(event), raw);
    }
    Result.free(raw);
    Native.free(ERROR.get(event));
    ERROR.set(event, 0);
  }

  private void copy(long error, MemorySegment raw) {
    if (error != 0) {
      failure = new BtrLogException(Native.at(error, Header.ERROR.byteSize()));
      return;
    }
    try {
      result = Result.copy(raw);
    } catch (OutOfMemoryError e) {
      // A record may never fit, and can be read again. An append's LSN is worth the wait.
      if (!Result.hasBytes(raw)) {
        throw e;
      }
      failure = e;
    }
  }

  /** Completes on another thread, so that a stage which waits for a second future cannot hang. */
  void completeSoon() {
    Thread thread = Thread.ofVirtual().unstarted(this::complete);
    thread.setContextClassLoader(callersLoader);
    thread.start();
  }

  private void complete() {
    if (failure == null) {
      try {
        value = convert.apply(result);
      } catch (RuntimeException | Error e) {
        failure = e;
      }
    }
    for (boolean failed = false; ; failed = true) {
      try {
        if (failed) {
          awaitMemory();
        }
        settle();
        return;
      } catch (VirtualMachineError e) {
        // A future needs a little memory even to fail.
      }
    }
  }

  /** It may be repeated. */
  private void settle() {
    if (failure == null) {
      future.complete(value);
    } else {
      future.completeExceptionally(failure);
    }
    boolean opened = result != null && result.handle() != 0;
    if (opened && (future.isCompletedExceptionally() || future.resultNow() != value)) {
      Native.discard(result.handle()); // It has reached nobody, so nobody would close it.
      Dispatcher.closed(result.handle());
    }
  }
}
