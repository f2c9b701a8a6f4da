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
  static Result take(MemorySegment raw) {
    byte[] bytes = null;
    long data = Native.word(raw, 2);
    if (data != 0) {
      bytes = Native.at(data, Native.word(raw, 3)).toArray(ValueLayout.JAVA_BYTE);
      Native.free(data);
    }
    return new Result(Native.word(raw, 0), Native.word(raw, 1), bytes);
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
