package io.btrlog;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.MemorySegment;
import java.lang.foreign.StructLayout;

/** A field of a struct that holds a pointer or a number of 64 bits. */
record Word(long offset) {
  Word(StructLayout struct, String field) {
    this(Header.offset(struct, field));
  }

  long get(MemorySegment struct) {
    return struct.get(JAVA_LONG, offset);
  }

  void set(MemorySegment struct, long value) {
    struct.set(JAVA_LONG, offset, value);
  }
}
