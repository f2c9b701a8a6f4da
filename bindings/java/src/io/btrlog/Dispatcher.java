package io.btrlog;

import java.lang.invoke.MethodHandles;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The queue of this class loader, and the thread that takes its events. Both end when no operation
 * and no client is left, because the thread would keep the class loader alive.
 */
final class Dispatcher {
  private static final int EVENTS = 64;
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
      MethodHandles.lookup().ensureInitialized(Pool.class);
      MethodHandles.lookup().ensureInitialized(Result.class);
      MethodHandles.lookup().ensureInitialized(Threads.class);
    } catch (IllegalAccessException e) {
      throw new AssertionError(e);
    }
  }

  private final Map<Long, Pending<?>> pending = new ConcurrentHashMap<>();
  private final ByteBuffer events = Native.lasting(EVENTS * Header.EVENT.size());
  private final ByteBuffer count = Native.lasting(Long.BYTES);
  private final long eventsAddress = Native.addressOf(events);
  private final long countAddress = Native.addressOf(count);
  private final long queue;
  private final int descriptor;

  /** The events at the front that are dealt with. */
  private int dispatched;

  private Dispatcher() {
    try (Scratch memory = Scratch.take(Long.BYTES + Integer.BYTES)) {
      ByteBuffer outputs = memory.bytes();
      long at = memory.address;
      memory.check(Native.btrlogQueueNew(at, at + Long.BYTES, memory.error));
      queue = outputs.getLong(0);
      descriptor = outputs.getInt(Long.BYTES);
    }
    try {
      Threads.startDaemon("btrlog", this::run);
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

  void submit(Scratch op, Pending<?> waiter) {
    try {
      op.check(Native.btrlogSubmit(queue, op.address, waiter.tag, op.error));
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
        if (dispatched < count.getLong(0)) {
          dispatch(dispatched * Header.EVENT.size());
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
    count.putLong(0, 0);
    dispatched = 0;
    Native.awaitReadable(descriptor, IDLE_MILLISECONDS);
    Native.btrlogPoll(queue, eventsAddress, EVENTS, countAddress, 0);
  }

  private void dispatch(int event) {
    Pending<?> waiter = pending.get(TAG.get(events, event));
    waiter.receive(events, event);
    waiter.completeSoon();
    pending.remove(waiter.tag);
  }
}
