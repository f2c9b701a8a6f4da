package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemoryLayout;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.lang.invoke.MethodHandle;
import java.nio.file.Files;
import java.nio.file.Path;

/** The parts of btrlog.h that this package uses. Pointers travel as longs. */
@SuppressWarnings("restricted")
final class Native {
  private static final SymbolLookup LIBRARY = load().or(Linker.nativeLinker().defaultLookup());

  static final MethodHandle CALL = function("btrlog_call", "lll");
  static final MethodHandle CLOSE = function("btrlog_close", "lll");
  static final MethodHandle HEARTBEAT = function("btrlog_heartbeat", "ll");
  static final MethodHandle PROGRESS = function("btrlog_progress", "lll");
  static final MethodHandle SCAN = function("btrlog_scan", "lllill");
  static final MethodHandle NEXT = function("btrlog_next", "llllllll");
  static final MethodHandle QUEUE_NEW = function("btrlog_queue_new", "lll");
  static final MethodHandle SUBMIT = function("btrlog_submit", "llll");
  static final MethodHandle POLL = function("btrlog_poll", "lllll");
  static final MethodHandle AWAIT_DESCRIPTOR = function("poll", "lli");
  private static final MethodHandle FREE =
      link("btrlog_free", FunctionDescriptor.ofVoid(JAVA_LONG));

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
          Files.write(file, bundled.readAllBytes());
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

  private static MethodHandle link(String name, FunctionDescriptor type) {
    return Linker.nativeLinker().downcallHandle(LIBRARY.find(name).orElseThrow(), type);
  }

  /** Links a function that returns an int. Each letter is an argument: i for int, l for long. */
  private static MethodHandle function(String name, String arguments) {
    var layouts = arguments.chars().mapToObj(c -> c == 'i' ? JAVA_INT : JAVA_LONG);
    return link(name, FunctionDescriptor.of(JAVA_INT, layouts.toArray(MemoryLayout[]::new)));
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
    MemorySegment error = arena.allocate(BtrLogException.BYTES, 8);
    if (code(error.address(), call) != 0) {
      throw new BtrLogException(error);
    }
  }

  static MemorySegment at(long address, long size) {
    return MemorySegment.ofAddress(address).reinterpret(size);
  }

  static long word(MemorySegment struct, long index) {
    return struct.getAtIndex(JAVA_LONG, index);
  }

  static void free(long address) {
    code(
        0,
        unused -> {
          FREE.invokeExact(address);
          return 0;
        });
  }

  /** Closes a handle without waiting. */
  static void discard(long handle) {
    code(0, error -> (int) CLOSE.invokeExact(handle, 0L, error));
  }
}
