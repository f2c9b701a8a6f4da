"""Prints the declarations that the package repeats from btrlog.h, in the form that declarations_test.go compares."""

import ctypes
import enum
from typing import Any

from btrlog import _header

PREFIXES = {"btrlog_op_code": "BTRLOG_OP_"}


def spell(kind: Any) -> str:
    if kind is None:
        return "void"
    if kind in (ctypes.c_char_p, ctypes.c_void_p):
        return "*void"
    if kind is ctypes.c_char:
        return "char"
    if issubclass(kind, ctypes.Structure):
        return str(kind.__doc__)
    if issubclass(kind, ctypes.Array):
        return f"[{kind._length_}]{spell(kind._type_)}"
    if issubclass(kind, ctypes._Pointer):
        return f"*{spell(kind._type_)}"
    return f"{'i' if kind(-1).value < 0 else 'u'}{8 * ctypes.sizeof(kind)}"


for name, value in vars(_header).items():
    if name.startswith("BTRLOG_"):
        print(name, "=", value)
    elif isinstance(value, enum.EnumType):
        for member, number in value.__members__.items():
            print(value.__doc__, PREFIXES.get(str(value.__doc__), "BTRLOG_") + member, "=", int(number))
    elif hasattr(value, "_fields_"):
        print(value.__doc__, "has", ctypes.sizeof(value), "bytes")
        for field, kind in value._fields_:
            print(value.__doc__, field.removesuffix("_"), spell(kind), "at", getattr(value, field).offset)
for name, (result, *arguments) in _header.FUNCTIONS.items():
    print(name, f"({', '.join(map(spell, arguments))})", spell(result))
