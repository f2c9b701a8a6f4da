package io.btrlog;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;

/** An object of the library. It lives until it is closed, or its client is. */
public abstract sealed class Resource implements AutoCloseable
    permits Client, LogWriter, LogReader, Cursor {
  final long handle;
  private final Duration timeout;
  private final AtomicBoolean closed;

  Resource(long handle) {
    this.handle = handle;
    timeout = null;
    closed = new AtomicBoolean();
  }

  /** Makes another view of the same object, with its own timeout. Closing one closes all. */
  Resource(Resource same, Duration timeout) {
    handle = same.handle;
    this.timeout = timeout;
    closed = same.closed;
  }

  <T> Request<T> request(Op op, Function<Result, T> convert) {
    return new Request<>(op, handle, convert).timeout(timeout);
  }

  Request<Void> request(Op op) {
    return request(op, Result::nothing);
  }

  /** Releases this object. A writer or a client first waits for its records, or else throws. */
  @Override
  public void close() {
    if (closed.getAndSet(true)) {
      return;
    }
    try {
      closing().run();
    } catch (OutOfMemoryError e) {
      closed.set(false); // The library may never have heard of it.
      throw e;
    }
  }

  /** Starts {@link #close}. */
  public CompletableFuture<Void> closeAsync() {
    if (closed.getAndSet(true)) {
      return CompletableFuture.completedFuture(null);
    }
    try {
      return closing().start();
    } catch (OutOfMemoryError e) {
      closed.set(false);
      throw e;
    }
  }

  private Request<Void> closing() {
    Dispatcher.closed(handle);
    return request(Op.CLOSE);
  }
}
