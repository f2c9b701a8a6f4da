package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;

/** The queue of this process, and the thread that takes its events. */
final class Dispatcher {
  private static final long EVENTS = 64;
  private static final short POLLIN = 1;

  // The layout of a btrlog_event.
  private static final long EVENT_BYTES = 56;
  private static final long TAG_WORD = 1;
  private static final long RESULT_AT = 16;
  private static final long ERROR_WORD = 6;

  private static Dispatcher instance;

  private final Map<Long, Pending<?>> pending = new ConcurrentHashMap<>();
  private final AtomicLong tags = new AtomicLong();
  private final MemorySegment pollfd = Arena.ofAuto().allocate(JAVA_INT, 2);
  private final long queue;

  private record Pending<T>(CompletableFuture<T> future, Function<Result, T> convert) {
    void complete(Result result, BtrLogException error) {
      if (error != null) {
        future.completeExceptionally(error);
      } else if (!future.complete(convert.apply(result)) && result.handle() != 0) {
        Native.discard(result.handle()); // The future was cancelled, so nobody would close it.
      }
    }
  }

  private Dispatcher() {
    try (Arena arena = Arena.ofConfined()) {
      MemorySegment handle = arena.allocate(JAVA_LONG);
      Native.check(
          arena, e -> (int) Native.QUEUE_NEW.invokeExact(handle.address(), pollfd.address(), e));
      queue = Native.word(handle, 0);
    }
    // The library has written the descriptor into the struct pollfd. The wanted events follow it.
    pollfd.set(JAVA_SHORT, Integer.BYTES, POLLIN);
    Thread.ofPlatform().name("btrlog").daemon().start(this::run);
  }

  static synchronized Dispatcher get() {
    if (instance == null) {
      instance = new Dispatcher();
    }
    return instance;
  }

  <T> CompletableFuture<T> submit(Arena arena, long op, Function<Result, T> convert) {
    long tag = tags.incrementAndGet();
    CompletableFuture<T> future = new CompletableFuture<>();
    // The event may arrive before the submission returns.
    pending.put(tag, new Pending<>(future, convert));
    try {
      Native.check(arena, error -> (int) Native.SUBMIT.invokeExact(queue, op, tag, error));
    } catch (BtrLogException e) {
      pending.remove(tag);
      throw e;
    }
    return future;
  }

  private void run() {
    MemorySegment events = Arena.global().allocate(EVENTS * EVENT_BYTES, 8);
    MemorySegment count = Arena.global().allocate(JAVA_LONG);
    while (true) {
      Native.code(0, unused -> (int) Native.AWAIT_DESCRIPTOR.invokeExact(pollfd.address(), 1L, -1));
      Native.code(
          0,
          e -> (int) Native.POLL.invokeExact(queue, events.address(), EVENTS, count.address(), e));
      for (long i = 0; i < Native.word(count, 0); i++) {
        dispatch(events.asSlice(i * EVENT_BYTES));
      }
    }
  }

  /** Completes on another thread, so that a stage which waits for a second future cannot hang. */
  private void dispatch(MemorySegment event) {
    long raw = Native.word(event, ERROR_WORD);
    var error = raw == 0 ? null : new BtrLogException(Native.at(raw, BtrLogException.BYTES));
    Native.free(raw);
    Result result = Result.take(event.asSlice(RESULT_AT));
    Pending<?> waiter = pending.remove(Native.word(event, TAG_WORD));
    Thread.startVirtualThread(() -> waiter.complete(result, error));
  }
}
