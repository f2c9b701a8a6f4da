package io.btrlog;

import static java.util.stream.Collectors.joining;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.Locale;
import java.util.Map;

/** Prints what the jar repeats from C, in the form that declarations_test.go compares. */
final class Declarations {
  private static final Map<Class<?>, String> TYPES =
      Map.of(void.class, "void", int.class, "i32", long.class, "i64");

  private Declarations() {}

  public static void main(String[] args) throws IllegalAccessException {
    printEnum("btrlog_code", "BTRLOG_", Code.values());
    printEnum("btrlog_scan_mode", "BTRLOG_", ScanMode.values());
    Op[] ops = Arrays.stream(Op.values()).filter(op -> op != Op.NONE).toArray(Op[]::new);
    printEnum("btrlog_op_code", "BTRLOG_OP_", ops);
    for (Field field : Header.class.getDeclaredFields()) {
      Object value = Modifier.isPrivate(field.getModifiers()) ? null : field.get(null);
      if (value instanceof Number) {
        System.out.println(field.getName() + " = " + value);
      } else if (value instanceof Layout struct) {
        printStruct(struct);
      }
    }
    for (Method method : Native.class.getDeclaredMethods()) {
      if (method.getName().startsWith("btrlog")) {
        printFunction(method);
      }
    }
  }

  private static void printEnum(String name, String prefix, Enum<?>[] members) {
    for (Enum<?> member : members) {
      System.out.println(name + " " + prefix + member + " = " + member.ordinal());
    }
  }

  private static void printStruct(Layout struct) {
    String name = struct.name();
    System.out.println(name + " has " + struct.size() + " bytes");
    for (Layout field : struct.fields()) {
      int offset = struct.offset(field.name());
      System.out.println(name + " " + field.name() + " " + spell(field) + " at " + offset);
    }
  }

  private static void printFunction(Method method) {
    String name = method.getName().replaceAll("[A-Z]", "_$0").toLowerCase(Locale.ROOT);
    var arguments = Arrays.stream(method.getParameterTypes()).map(TYPES::get);
    String result = TYPES.get(method.getReturnType());
    System.out.println(name + " (" + arguments.collect(joining(", ")) + ") " + result);
  }

  /** A field that is larger than any number holds text. */
  private static String spell(Layout type) {
    if (!type.fields().isEmpty()) {
      return type.fields().stream().map(Declarations::spell).collect(joining(",", "{", "}"));
    }
    return type.size() > Long.BYTES ? "[" + type.size() + "]i8" : "i" + Byte.SIZE * type.size();
  }
}
