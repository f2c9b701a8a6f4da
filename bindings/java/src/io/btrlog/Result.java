package io.btrlog;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** A btrlog_result. */
record Result(long number, long handle, byte[] bytes) {
  private static final Word NUMBER = new Word(Header.RESULT, "number");
  private static final Word HANDLE = new Word(Header.RESULT, "handle");
  private static final int BYTES_AT = Header.RESULT.offset("bytes");
  private static final Word DATA = new Word(BYTES_AT + Header.BYTES.offset("data"));
  private static final Word SIZE = new Word(BYTES_AT + Header.BYTES.offset("size"));

  /** Copies the result at an index, and frees the library's memory even if that fails. */
  static Result take(ByteBuffer memory, int at) {
    try {
      return copy(memory, at);
    } finally {
      free(memory, at);
    }
  }

  static Result copy(ByteBuffer memory, int at) {
    byte[] bytes = null;
    if (hasBytes(memory, at)) {
      bytes = new byte[Math.toIntExact(SIZE.get(memory, at))];
      Native.at(DATA.get(memory, at), bytes.length).get(bytes);
    }
    return new Result(NUMBER.get(memory, at), HANDLE.get(memory, at), bytes);
  }

  static boolean hasBytes(ByteBuffer memory, int at) {
    return DATA.get(memory, at) != 0;
  }

  /** It may be repeated. */
  static void free(ByteBuffer memory, int at) {
    Native.free(DATA.get(memory, at));
    DATA.set(memory, at, 0);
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
