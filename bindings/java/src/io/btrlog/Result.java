package io.btrlog;

import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** A btrlog_result. */
record Result(long number, long handle, byte[] bytes) {
  private static final Word NUMBER = new Word(Header.RESULT, "number");
  private static final Word HANDLE = new Word(Header.RESULT, "handle");
  private static final long BYTES_AT = Header.offset(Header.RESULT, "bytes");
  private static final Word DATA = new Word(BYTES_AT + Header.offset(Header.BYTES, "data"));
  private static final Word SIZE = new Word(BYTES_AT + Header.offset(Header.BYTES, "size"));

  /** Copies the library's memory, and frees it even if that fails. */
  static Result take(MemorySegment raw) {
    try {
      return copy(raw);
    } finally {
      free(raw);
    }
  }

  static Result copy(MemorySegment raw) {
    byte[] bytes = null;
    if (hasBytes(raw)) {
      bytes = Native.at(DATA.get(raw), SIZE.get(raw)).toArray(ValueLayout.JAVA_BYTE);
    }
    return new Result(NUMBER.get(raw), HANDLE.get(raw), bytes);
  }

  static boolean hasBytes(MemorySegment raw) {
    return DATA.get(raw) != 0;
  }

  /** It may be repeated. */
  static void free(MemorySegment raw) {
    Native.free(DATA.get(raw));
    DATA.set(raw, 0);
  }

  Void nothing() {
    return null;
  }

  String text() {
    return new String(bytes, StandardCharsets.UTF_8);
  }

  List<String> lines() {
    return text().lines().toList();
  }

  Map<String, String> fields() {
    return parse(text());
  }

  List<Map<String, String>> blocks() {
    return Arrays.stream(text().split("\n\n"))
        .filter(s -> !s.isEmpty())
        .map(Result::parse)
        .toList();
  }

  private static Map<String, String> parse(String text) {
    Map<String, String> fields = new TreeMap<>();
    text.lines().map(line -> line.split("=", 2)).forEach(pair -> fields.put(pair[0], pair[1]));
    return fields;
  }
}
