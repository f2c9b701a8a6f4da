package io.btrlog;

import java.nio.ByteBuffer;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;

/** An operation in the queue. Its future completes even if the heap is full for a while. */
final class Pending<T> {
  private static final Word ERROR = new Word(Header.EVENT, "error");
  private static final int RESULT_AT = Header.EVENT.offset("result");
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
  void receive(ByteBuffer events, int event) {
    long error = ERROR.get(events, event);
    if (result == null && failure == null) {
      copy(error, events, event + RESULT_AT);
    }
    Result.free(events, event + RESULT_AT);
    Native.free(error);
    ERROR.set(events, event, 0);
  }

  private void copy(long error, ByteBuffer events, int at) {
    if (error != 0) {
      failure = BtrLogException.at(error);
      return;
    }
    try {
      result = Result.copy(events, at);
    } catch (OutOfMemoryError e) {
      // A record may never fit, and can be read again. An append's LSN is worth the wait.
      if (!Result.hasBytes(events, at)) {
        throw e;
      }
      failure = e;
    }
  }

  /** Completes on another thread, so that a stage which waits for a second future cannot hang. */
  void completeSoon() {
    Threads.runSoon(this::completeForCaller);
  }

  /** The thread may serve other deployments later, and must not keep this one's class loader. */
  private void completeForCaller() {
    Thread thread = Thread.currentThread();
    ClassLoader own = thread.getContextClassLoader();
    thread.setContextClassLoader(callersLoader);
    complete();
    thread.setContextClassLoader(own);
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
    if (opened && (future.isCompletedExceptionally() || future.getNow(null) != value)) {
      Native.discard(result.handle()); // It has reached nobody, so nobody would close it.
      Dispatcher.closed(result.handle());
    }
  }
}
