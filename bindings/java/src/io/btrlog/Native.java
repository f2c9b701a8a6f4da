package io.btrlog;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.lang.invoke.MethodHandle;
import java.nio.file.Files;
import java.nio.file.Path;

/** Loads libbtrlog, and calls the functions that {@link Header} describes. */
@SuppressWarnings("restricted")
final class Native {
  private static final SymbolLookup LIBRARY = load().or(Linker.nativeLinker().defaultLookup());

  static final MethodHandle CALL = link("btrlog_call");
  static final MethodHandle CLOSE = link("btrlog_close");
  static final MethodHandle HEARTBEAT = link("btrlog_heartbeat");
  static final MethodHandle PROGRESS = link("btrlog_progress");
  static final MethodHandle SCAN = link("btrlog_scan");
  static final MethodHandle NEXT = link("btrlog_next");
  static final MethodHandle QUEUE_NEW = link("btrlog_queue_new");
  static final MethodHandle SUBMIT = link("btrlog_submit");
  static final MethodHandle POLL = link("btrlog_poll");
  static final MethodHandle AWAIT_DESCRIPTOR = link("poll");
  private static final MethodHandle FREE = link("btrlog_free");

  private Native() {}

  /** Loads the library once, even for several class loaders: a process has one runtime of Go. */
  private static SymbolLookup load() {
    synchronized (System.getProperties()) {
      String chosen = System.getProperty("btrlog.library");
      if (chosen != null) {
        return SymbolLookup.libraryLookup(chosen, Arena.global());
      }
      String arch = System.getProperty("os.arch").replace("amd64", "x86_64");
      try (InputStream bundled = Native.class.getResourceAsStream("libbtrlog-" + arch + ".so")) {
        if (bundled == null || !System.getProperty("os.name").equals("Linux")) {
          throw new UnsatisfiedLinkError("no libbtrlog for this system; set -Dbtrlog.library");
        }
        Path file = Files.createTempFile("libbtrlog", ".so");
        try {
          try (OutputStream unpacked = Files.newOutputStream(file)) {
            bundled.transferTo(unpacked); // A small heap could not hold the library.
          }
          SymbolLookup library = SymbolLookup.libraryLookup(file, Arena.global());
          System.setProperty("btrlog.library", "libbtrlog.so.1");
          return library;
        } finally {
          Files.delete(file);
        }
      } catch (IOException e) {
        throw new UncheckedIOException("cannot unpack libbtrlog; set -Djava.io.tmpdir", e);
      }
    }
  }

  private static MethodHandle link(String name) {
    FunctionDescriptor type = Header.FUNCTIONS.get(name);
    return Linker.nativeLinker().downcallHandle(LIBRARY.find(name).orElseThrow(), type);
  }

  /** A call that takes the address of an error, and returns a code. */
  interface Downcall {
    int run(long error) throws Throwable;
  }

  /** Runs a call and returns its code. With the address 0, the library describes no error. */
  static int code(long error, Downcall call) {
    try {
      return call.run(error);
    } catch (RuntimeException | Error e) {
      throw e;
    } catch (Throwable e) {
      throw new AssertionError(e);
    }
  }

  static void check(Arena arena, Downcall call) {
    MemorySegment error = arena.allocate(Header.ERROR);
    if (code(error.address(), call) != 0) {
      throw new BtrLogException(error);
    }
  }

  static MemorySegment at(long address, long size) {
    return MemorySegment.ofAddress(address).reinterpret(size);
  }

  static void free(long address) {
    if (address == 0) {
      return;
    }
    code(
        0,
        unused -> {
          FREE.invokeExact(address);
          return 0;
        });
  }

  /** Closes a handle without waiting. */
  static void discard(long handle) {
    code(0, error -> (int) CLOSE.invokeExact(handle, Header.BTRLOG_NO_WAIT, error));
  }
}
