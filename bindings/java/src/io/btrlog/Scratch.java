package io.btrlog;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.concurrent.atomic.AtomicReferenceArray;

/** The native memory of one call: its arguments and outputs, and its error. It is not cleared. */
final class Scratch implements AutoCloseable {
  private static final int SPARE_BYTES = 8192;
  private static final int NO_SLOT = -1;

  /**
   * New memory and its buffer would cost a small append a tenth of its time. Threads share these,
   * because there may be millions of virtual ones. A slot is null while its memory is in use.
   */
  private static final AtomicReferenceArray<Scratch> SPARES = new AtomicReferenceArray<>(16);

  static {
    for (int slot = 0; slot < SPARES.length(); slot++) {
      ByteBuffer memory = Native.lasting(Header.ERROR.size() + SPARE_BYTES);
      Scratch spare = new Scratch(Native.addressOf(memory), SPARE_BYTES, slot);
      // The slice keeps all of the memory alive.
      spare.bytes = memory.slice(Header.ERROR.size(), SPARE_BYTES).order(ByteOrder.nativeOrder());
      SPARES.set(slot, spare);
    }
  }

  /** The address of the btrlog_error. */
  final long error;

  /** The address of the caller's part, which follows the error. */
  final long address;

  private final long size;
  private final int slot;
  private ByteBuffer bytes;

  private Scratch(long start, long size, int slot) {
    error = start;
    address = start + Header.ERROR.size();
    this.size = size;
    this.slot = slot;
  }

  /** Returns memory whose caller's part has at least this size. Close it exactly once. */
  static Scratch take(long size) {
    int slot = Math.floorMod(System.identityHashCode(Thread.currentThread()), SPARES.length());
    Scratch spare = size <= SPARE_BYTES ? SPARES.getAndSet(slot, null) : null;
    if (spare != null) {
      return spare;
    }
    long start = Native.allocate(Header.ERROR.size() + size);
    if (start == 0) {
      throw new OutOfMemoryError("no native memory for " + size + " bytes");
    }
    try {
      return new Scratch(start, size, NO_SLOT);
    } catch (VirtualMachineError e) {
      Native.btrlogFree(start);
      throw e;
    }
  }

  /** Returns the caller's part, as far as a buffer can reach. */
  ByteBuffer bytes() {
    if (bytes == null) {
      bytes = Native.at(address, (int) Math.min(size, Integer.MAX_VALUE));
    }
    return bytes;
  }

  /** Copies data into the caller's part, and returns its address. */
  long put(long offset, byte[] data) {
    if (size <= Integer.MAX_VALUE) {
      bytes().put((int) offset, data);
    } else {
      Native.at(address + offset, data.length).put(data);
    }
    return address + offset;
  }

  /** Throws the error unless the call has returned BTRLOG_OK. */
  void check(int code) {
    if (code != 0) {
      throw BtrLogException.at(error);
    }
  }

  @Override
  public void close() {
    if (slot == NO_SLOT) {
      Native.btrlogFree(error);
    } else {
      SPARES.setRelease(slot, this);
    }
  }
}
