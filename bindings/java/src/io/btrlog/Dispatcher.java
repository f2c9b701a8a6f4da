package io.btrlog;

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
  private static final Word TAG = new Word(Header.EVENT, "tag");
  private static final Word ERROR = new Word(Header.EVENT, "error");
  private static final long RESULT_AT = Header.offset(Header.EVENT, "result");

  private static Dispatcher instance;

  private final Map<Long, Pending<?>> pending = new ConcurrentHashMap<>();
  private final AtomicLong tags = new AtomicLong();
  private final MemorySegment pollfd = Arena.ofAuto().allocate(Header.POLLFD);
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
      long descriptor = pollfd.address() + Header.offset(Header.POLLFD, "fd");
      Native.check(arena, e -> (int) Native.QUEUE_NEW.invokeExact(handle.address(), descriptor, e));
      queue = handle.get(JAVA_LONG, 0);
    }
    pollfd.set(JAVA_SHORT, Header.offset(Header.POLLFD, "events"), Header.POLLIN);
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
    MemorySegment events = Arena.global().allocate(Header.EVENT, EVENTS);
    MemorySegment count = Arena.global().allocate(JAVA_LONG);
    while (true) {
      Native.code(0, unused -> (int) Native.AWAIT_DESCRIPTOR.invokeExact(pollfd.address(), 1L, -1));
      Native.code(
          0,
          e -> (int) Native.POLL.invokeExact(queue, events.address(), EVENTS, count.address(), e));
      for (long i = 0; i < count.get(JAVA_LONG, 0); i++) {
        dispatch(events.asSlice(i * Header.EVENT.byteSize()));
      }
    }
  }

  /** Completes on another thread, so that a stage which waits for a second future cannot hang. */
  private void dispatch(MemorySegment event) {
    long raw = ERROR.get(event);
    var error = raw == 0 ? null : new BtrLogException(Native.at(raw, Header.ERROR.byteSize()));
    Native.free(raw);
    Result result = Result.take(event.asSlice(RESULT_AT));
    Pending<?> waiter = pending.remove(TAG.get(event));
    Thread.startVirtualThread(() -> waiter.complete(result, error));
  }
}
