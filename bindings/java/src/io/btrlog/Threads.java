package io.btrlog;

import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.security.PrivilegedAction;
import java.util.concurrent.ThreadFactory;

/** All that differs between the versions of Java. Virtual threads came with 21. */
final class Threads {
  private static final int VERSION = Runtime.version().feature();
  private static final boolean HAS_VIRTUAL = VERSION >= 21;

  /** These two are null without virtual threads. */
  private static final MethodHandle IS_VIRTUAL;

  private static final ThreadFactory VIRTUAL;

  static {
    MethodHandle isVirtual = null;
    ThreadFactory virtual = null;
    try {
      if (HAS_VIRTUAL) {
        MethodType type = MethodType.methodType(boolean.class);
        isVirtual = MethodHandles.publicLookup().findVirtual(Thread.class, "isVirtual", type);
        Object builder = Thread.class.getMethod("ofVirtual").invoke(null);
        Class<?> builders = Class.forName("java.lang.Thread$Builder");
        virtual = (ThreadFactory) builders.getMethod("factory").invoke(builder);
      }
    } catch (ReflectiveOperationException e) {
      throw new AssertionError(e);
    }
    IS_VIRTUAL = isVirtual;
    VIRTUAL = virtual;
  }

  private Threads() {}

  static boolean onVirtualThread() {
    try {
      return HAS_VIRTUAL && (boolean) IS_VIRTUAL.invokeExact(Thread.currentThread());
    } catch (RuntimeException | Error e) {
      throw e;
    } catch (Throwable e) {
      throw new AssertionError(e);
    }
  }

  /** Runs a task that may block for long. If this throws, the task never runs. */
  static void runSoon(Runnable task) {
    if (HAS_VIRTUAL) {
      VIRTUAL.newThread(task).start();
    } else {
      Pool.add(task);
    }
  }

  /** The thread may outlive the deployment that starts it, and so keeps nothing of that. */
  @SuppressWarnings("removal")
  static void startDaemon(String name, Runnable task) {
    PrivilegedAction<Thread> create = () -> new Thread(null, task, name, 0, false);
    // Before 24, a thread also keeps the class loaders of all code on its creator's stack.
    Thread thread =
        VERSION < 24 ? java.security.AccessController.doPrivileged(create) : create.run();
    thread.setContextClassLoader(ClassLoader.getSystemClassLoader());
    thread.setDaemon(true);
    thread.start();
  }
}
