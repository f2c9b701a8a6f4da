package io.btrlog;

import java.util.concurrent.TimeUnit;

/**
 * Runs tasks where Java has no virtual threads. While a task waits, one thread is kept free for it,
 * so no task waits for another that blocks. Idle threads end.
 *
 * <p>A cached pool of the JDK would start a thread for nearly each task of a burst, and its threads
 * die if the heap is full. These need no memory between two tasks.
 */
final class Pool {
  private static final long IDLE_NANOSECONDS = 500_000_000;

  private static final class Link {
    final Runnable task;
    Link next;

    Link(Runnable task) {
      this.task = task;
    }
  }

  // The lock of the class guards these three.
  private static Link first;
  private static Link last;

  /** The threads that run no task. */
  private static int free;

  private Pool() {}

  /** If this throws, the task never runs. */
  static synchronized void add(Runnable task) {
    Link link = new Link(task);
    keepOneFree();
    if (first == null) {
      first = link;
    } else {
      last.next = link;
    }
    last = link;
    Pool.class.notify();
  }

  private static void keepOneFree() {
    if (free == 0) {
      Threads.startDaemon("btrlog-future", Pool::work);
      free++;
    }
  }

  private static void work() {
    while (runNext()) {
      synchronized (Pool.class) {
        free++;
      }
    }
  }

  /** It is a method of its own, so that a waiting thread does not keep its last task alive. */
  private static boolean runNext() {
    Runnable task = take();
    if (task == null) {
      return false;
    }
    Thread.interrupted(); // An interrupt was meant for an earlier task.
    task.run();
    return true;
  }

  /** Returns null if the thread shall end. In both cases it is no longer free. */
  private static synchronized Runnable take() {
    long end = System.nanoTime() + IDLE_NANOSECONDS;
    while (first == null && end - System.nanoTime() > 0) {
      try {
        TimeUnit.NANOSECONDS.timedWait(Pool.class, end - System.nanoTime());
      } catch (InterruptedException | VirtualMachineError e) {
        // Other tasks still need this thread.
      }
    }
    free--;
    if (first == null) {
      return null;
    }
    Runnable task = first.task;
    first = first.next;
    if (first == null) {
      last = null;
      return task;
    }
    try {
      keepOneFree();
    } catch (VirtualMachineError e) {
      // The others wait until a task ends, or the next one comes.
    }
    return task;
  }
}
