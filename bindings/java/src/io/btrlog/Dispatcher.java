package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.invoke.MethodHandles;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The queue of this class loader, and the thread that takes its events. Both end when no operation
 * and no client is left, because the thread would keep the class loader alive.
 */
final class Dispatcher {
  private static final long EVENTS = 64;
  private static final Word TAG = new Word(Header.EVENT, "tag");

  /** How often an idle thread looks whether the last client is gone. */
  private static final int IDLE_MILLISECONDS = 1000;

  private static final Set<Long> CLIENTS = ConcurrentHashMap.newKeySet();

  /** It is null while there is no thread. The lock of the class guards it. */
  private static Dispatcher instance;

  static {
    // A class that is first used while the heap is full stays unusable for good.
    try {
      MethodHandles.lookup().ensureInitialized(BtrLogException.class);
      MethodHandles.lookup().ensureInitialized(Cursor.class);
      MethodHandles.lookup().ensureInitialized(LogWriter.class);
      MethodHandles.lookup().ensureInitialized(Pending.class);
      MethodHandles.lookup().ensureInitialized(Result.class);
    } catch (IllegalAccessException e) {
      throw new AssertionError(e);
    }
  }

  private final Map<Long, Pending<?>> pending = new ConcurrentHashMap<>();
  private final MemorySegment pollfd = Arena.ofAuto().allocate(Header.POLLFD);
  private final MemorySegment events = Arena.ofAuto().allocate(Header.EVENT, EVENTS);
  private final MemorySegment count = Arena.ofAuto().allocate(JAVA_LONG);
  private final long queue;

  /** The events at the front that are dealt with. */
  private long dispatched;

  private Dispatcher() {
    try (Arena arena = Arena.ofConfined()) {
      MemorySegment handle = arena.allocate(JAVA_LONG);
      long descriptor = pollfd.address() + Header.offset(Header.POLLFD, "fd");
      Native.check(arena, e -> (int) Native.QUEUE_NEW.invokeExact(handle.address(), descriptor, e));
      queue = handle.get(JAVA_LONG, 0);
    }
    try {
      pollfd.set(JAVA_SHORT, Header.offset(Header.POLLFD, "events"), Header.POLLIN);
      // The thread may outlive the deployment that starts it, and must keep nothing of that.
      Thread.Builder builder = Thread.ofPlatform().daemon().inheritInheritableThreadLocals(false);
      builder.name("btrlog").start(this::run);
    } catch (VirtualMachineError e) {
      Native.discard(queue);
      throw e;
    }
  }

  static void opened(long client) {
    CLIENTS.add(client);
  }

  /** Takes a handle of any kind. */
  static void closed(long handle) {
    CLIENTS.remove(handle);
  }

  /**
   * Returns a dispatcher that stays until the operation has ended. This comes before {@link
   * #submit}, because the event may arrive before the submission returns.
   */
  static synchronized Dispatcher expect(Pending<?> waiter) {
    if (instance == null) {
      instance = new Dispatcher();
    }
    instance.pending.put(waiter.tag, waiter);
    return instance;
  }

  void submit(Arena arena, long op, Pending<?> waiter) {
    long tag = waiter.tag;
    try {
      Native.check(arena, error -> (int) Native.SUBMIT.invokeExact(queue, op, tag, error));
    } catch (RuntimeException | Error e) {
      pending.remove(waiter.tag);
      throw e;
    }
  }

  /** Any step may find the heap full. It then loses nothing, and is repeated. */
  private void run() {
    boolean failed = false;
    while (true) {
      try {
        if (failed) {
          Pending.awaitMemory();
          failed = false;
        }
        if (dispatched < count.get(JAVA_LONG, 0)) {
          dispatch(events.asSlice(dispatched * Header.EVENT.byteSize()));
          dispatched++;
        } else if (retire()) {
          Native.discard(queue);
          return;
        } else {
          takeEvents();
        }
      } catch (VirtualMachineError e) {
        failed = true;
      }
    }
  }

  /** Tells whether this dispatcher gets no more operations. */
  private boolean retire() {
    synchronized (Dispatcher.class) {
      if (instance == this && pending.isEmpty() && CLIENTS.isEmpty()) {
        instance = null;
      }
      return instance != this;
    }
  }

  private void takeEvents() {
    count.set(JAVA_LONG, 0, 0);
    dispatched = 0;
    Native.code(
        0,
        unused ->
            (int) Native.AWAIT_DESCRIPTOR.invokeExact(pollfd.address(), 1L, IDLE_MILLISECONDS));
    Native.code(
        0, e -> (int) Native.POLL.invokeExact(queue, events.address(), EVENTS, count.address(), e));
  }

  private void dispatch(MemorySegment event) {
    Pending<?> waiter = pending.get(TAG.get(event));
    waiter.receive(event);
    waiter.completeSoon();
    pending.remove(waiter.tag);
  }
}
