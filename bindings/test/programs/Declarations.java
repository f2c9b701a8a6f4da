package io.btrlog;

import static java.util.stream.Collectors.joining;

import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.MemoryLayout;
import java.lang.foreign.SequenceLayout;
import java.lang.foreign.StructLayout;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.Arrays;

/** Prints what the jar repeats from C, in the form that declarations_test.go compares. */
final class Declarations {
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
      } else if (value instanceof StructLayout struct) {
        printStruct(struct);
      }
    }
    Header.FUNCTIONS.forEach(Declarations::printFunction);
  }

  private static void printEnum(String name, String prefix, Enum<?>[] members) {
    for (Enum<?> member : members) {
      System.out.println(name + " " + prefix + member + " = " + member.ordinal());
    }
  }

  private static void printStruct(StructLayout struct) {
    String name = struct.name().orElseThrow();
    System.out.println(name + " has " + struct.byteSize() + " bytes");
    for (MemoryLayout member : struct.memberLayouts()) {
      String field = member.name().orElseThrow();
      long offset = Header.offset(struct, field);
      System.out.println(name + " " + field + " " + spell(member) + " at " + offset);
    }
  }

  private static void printFunction(String name, FunctionDescriptor type) {
    var arguments = type.argumentLayouts().stream().map(Declarations::spell);
    String result = type.returnLayout().map(Declarations::spell).orElse("void");
    System.out.println(name + " (" + arguments.collect(joining(", ")) + ") " + result);
  }

  private static String spell(MemoryLayout type) {
    return switch (type) {
      case SequenceLayout array -> "[" + array.elementCount() + "]" + spell(array.elementLayout());
      case StructLayout struct ->
          struct.memberLayouts().stream().map(Declarations::spell).collect(joining(",", "{", "}"));
      default -> "i" + Byte.SIZE * type.byteSize();
    };
  }
}
