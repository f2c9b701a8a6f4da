"""Finds libbtrlog and the SQLite extension in $BTRLOG_LIB_DIR, or builds them from the source."""

import os
import platform
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

PROJECT = Path(__file__).resolve().parent.parent

# SOURCE is the top of the checkout, or its copy in an sdist.
IN_SDIST = Path("source")
SOURCE = PROJECT / IN_SDIST if (PROJECT / "PKG-INFO").exists() else PROJECT.parent.parent

_ELF_MACHINE = slice(18, 20)
_ARCHITECTURES = {62: "x86_64", 183: "aarch64"}
_OLDEST_MANYLINUX = 17


class Native(NamedTuple):
    """The contents of files, by their names."""

    binaries: dict[str, bytes]
    licenses: dict[str, bytes]

    def platform(self) -> str:
        """Returns the wheel's tag. It comes from the files, which may be for another host."""
        machine = int.from_bytes(self.binaries["libbtrlog.so.1"][_ELF_MACHINE], "little")
        needed = [int(minor) for data in self.binaries.values() for minor in re.findall(rb"\0GLIBC_2\.(\d+)", data)]
        return f"manylinux_2_{max([_OLDEST_MANYLINUX, *needed])}_{_ARCHITECTURES[machine]}"


def release() -> str:
    """Returns the version of BtrLog."""
    text = _source("internal/base/release/release.go").read_text("utf-8")
    return str(re.findall(r'^const Version = "(.*)"$', text, re.MULTILINE)[0])


def sources() -> list[str]:
    """Returns the files that a build needs, within SOURCE."""
    return subprocess.check_output(["sh", _source("bindings/list-sources")], text=True).splitlines()


def obtain() -> Native:
    if chosen := os.environ.get("BTRLOG_LIB_DIR"):
        return _read_prebuilt(Path(chosen))
    if platform.libc_ver()[0] != "glibc":
        sys.exit("btrlog needs Linux with glibc; in a container, use an image that is based on Debian, not on Alpine")
    with tempfile.TemporaryDirectory() as tree:
        if subprocess.call(["sh", _source("bindings/build-library"), "sqlite", tree]):
            sys.exit("To use libraries that are built already, set BTRLOG_LIB_DIR.")
        return _read(Path(tree, "lib"))


def _source(path: str) -> Path:
    if not (SOURCE / path).exists():
        sys.exit(f"{SOURCE / path} is missing; install btrlog from a whole clone, a git URL, an sdist or a wheel")
    return SOURCE / path


def _read_prebuilt(lib: Path) -> Native:
    advice = (
        f"set BTRLOG_LIB_DIR to the absolute path of lib in the package of libbtrlog {release()} for C, or unset it"
    )
    try:
        native = _read(lib)
        description = (lib / "pkgconfig/btrlog.pc").read_text("utf-8")
    except OSError as error:
        sys.exit(f"cannot read {error.filename}; {advice}")
    if f"\nVersion: {release()}\n" not in description:
        sys.exit(f"{lib} has another version of libbtrlog; {advice}")
    return native


def _read(lib: Path) -> Native:
    notices = lib / "../share/doc/libbtrlog"
    return Native(
        {name: (lib / name).read_bytes() for name in ("libbtrlog.so.1", "btrlog_sqlite.so")},
        {name: (notices / name).read_bytes() for name in ("LICENSE", "third-party-notices")},
    )
