"""The build backend that pip calls (PEP 517 and 660). An install gets both libraries, or fails with advice."""

import sys

# pip reads "requires-python" only after it has called the backend.
if sys.version_info < (3, 11):  # noqa: UP036
    sys.exit("btrlog needs Python 3.11 or later")

import tomllib
from pathlib import Path

import btrlog_archives as archives
import btrlog_libraries as libraries
from btrlog_libraries import PROJECT, SOURCE

PACKAGE = PROJECT / "btrlog"


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    native = libraries.obtain()
    files = {f"btrlog/{path.name}": path.read_bytes() for path in _modules()}
    files |= {f"btrlog/{name}": data for name, data in native.binaries.items()}
    return _wheel(wheel_directory, files, native)


def build_editable(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    native = libraries.obtain()
    for name, data in native.binaries.items():
        (PACKAGE / name).unlink(missing_ok=True)  # a process that has it loaded would crash if it changed
        (PACKAGE / name).write_bytes(data)
    return _wheel(wheel_directory, {"btrlog.pth": bytes(PROJECT) + b"\n"}, native)


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    own = [PROJECT / "pyproject.toml", PROJECT / "README.md", *PROJECT.glob("build_backend/*.py"), *_modules()]
    files = {str(path.relative_to(PROJECT)): path.read_bytes() for path in own}
    files |= {str(libraries.IN_SDIST / path): (SOURCE / path).read_bytes() for path in libraries.sources()}
    files["PKG-INFO"] = _metadata()
    return archives.write_sdist(Path(sdist_directory), f"btrlog-{_version()}", files)


def _modules() -> list[Path]:
    return [*PACKAGE.glob("*.py"), PACKAGE / "py.typed"]


def _version() -> str:
    """Returns the release as Python spells it, such as 0.4.0.dev0 for 0.4.0-dev, and 1.0.0rc1 for 1.0.0-rc.1."""
    version = libraries.release()
    for ours, pythons in {"-dev": ".dev0", "-alpha.": "a", "-beta.": "b", "-rc.": "rc"}.items():
        version = version.replace(ours, pythons)
    return version


def _metadata() -> bytes:
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text("utf-8"))["project"]
    head = (
        "Metadata-Version: 2.4\n"
        f"Name: {project['name']}\n"
        f"Version: {_version()}\n"
        f"Summary: {project['description']}\n"
        f"License-Expression: {project['license']}\n"
        f"Requires-Python: {project['requires-python']}\n"
        "Description-Content-Type: text/markdown\n\n"
    )
    return head.encode() + Path(PROJECT, project["readme"]).read_bytes()


def _wheel(directory: str, files: dict[str, bytes], native: libraries.Native) -> str:
    info = {f"licenses/{name}": text for name, text in native.licenses.items()}
    info["METADATA"] = _metadata()
    return archives.write_wheel(Path(directory), f"btrlog-{_version()}", f"py3-none-{native.platform()}", files, info)
