package io.btrlog;

import java.nio.ByteBuffer;

/** A field of a struct that holds a pointer or a number of 64 bits. */
record Word(int offset) {
  Word(Layout struct, String field) {
    this(struct.offset(field));
  }

  /** Reads it in the struct that begins at an index of the memory. */
  long get(ByteBuffer memory, int struct) {
    return memory.getLong(struct + offset);
  }

  void set(ByteBuffer memory, int struct, long value) {
    memory.putLong(struct + offset, value);
  }
}
