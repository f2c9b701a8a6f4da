package io.btrlog;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/**
 * The functions of c/jni.c. Those whose names begin with "btrlog" are the ones of btrlog.h, and a
 * test compares them with it. Pointers travel as longs. With 0 for the error, none is described.
 */
final class Native {
  static {
    Loader.load();
  }

  private Native() {}

  /** Returns memory for {@link #btrlogFree} that is not cleared, or 0. */
  static native long allocate(long size);

  private static native ByteBuffer view(long address, int size);

  /** Takes a direct buffer. */
  static native long addressOf(ByteBuffer buffer);

  /** It may return early. */
  static native void awaitReadable(int descriptor, int milliseconds);

  static native void btrlogFree(long memory);

  static native int btrlogCall(long op, long result, long error);

  static native int btrlogClose(long handle, long timeout, long error);

  static native int btrlogHeartbeat(long writer, long error);

  static native int btrlogProgress(long writer, long words, long error);

  static native int btrlogScan(long reader, long from, long to, int mode, long cursor, long error);

  static native int btrlogNext(
      long cursor,
      long buffer,
      long capacity,
      long records,
      long max,
      long timeout,
      long count,
      long error);

  static native int btrlogQueueNew(long queue, long descriptor, long error);

  static native int btrlogSubmit(long queue, long op, long tag, long error);

  static native int btrlogPoll(long queue, long events, long max, long count, long error);

  /** Returns a view of memory that the caller keeps valid. */
  static ByteBuffer at(long address, int size) {
    return view(address, size).order(ByteOrder.nativeOrder());
  }

  /** Returns zeros that the garbage collector frees, but never moves. */
  static ByteBuffer lasting(int size) {
    return ByteBuffer.allocateDirect(size).order(ByteOrder.nativeOrder());
  }

  static void free(long address) {
    if (address != 0) {
      btrlogFree(address);
    }
  }

  /** Closes a handle without waiting. */
  static void discard(long handle) {
    btrlogClose(handle, Header.BTRLOG_NO_WAIT, 0);
  }
}
