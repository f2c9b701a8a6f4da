package io.btrlog;

import java.util.List;

/** A struct of C or one of its fields, with its size in bytes. No struct here has padding. */
record Layout(String name, int size, List<Layout> fields) {
  static Layout field(String name, int size) {
    return new Layout(name, size, List.of());
  }

  /** Describes a pointer or a number of 64 bits. */
  static Layout word(String name) {
    return field(name, Long.BYTES);
  }

  static Layout struct(String name, Layout... fields) {
    int size = 0;
    for (Layout field : fields) {
      size += field.size;
    }
    return new Layout(name, size, List.of(fields));
  }

  /** Returns this struct as a field of another. */
  Layout named(String field) {
    return new Layout(field, size, fields);
  }

  /** Returns where a field begins, in bytes. */
  int offset(String wanted) {
    int offset = 0;
    for (Layout field : fields) {
      if (field.name.equals(wanted)) {
        return offset;
      }
      offset += field.size;
    }
    throw new IllegalArgumentException(name + " has no field " + wanted);
  }
}
