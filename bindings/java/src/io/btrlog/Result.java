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
  private static final long NUMBER_WORD = 0;
  private static final long HANDLE_WORD = 1;
  private static final long DATA_WORD = 2;
  private static final long SIZE_WORD = 3;

  /** Copies the library's memory and frees it, so call it once. */
  static Result take(MemorySegment raw) {
    byte[] bytes = null;
    long data = Native.word(raw, DATA_WORD);
    if (data != 0) {
      bytes = Native.at(data, Native.word(raw, SIZE_WORD)).toArray(ValueLayout.JAVA_BYTE);
      Native.free(data);
    }
    return new Result(Native.word(raw, NUMBER_WORD), Native.word(raw, HANDLE_WORD), bytes);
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
