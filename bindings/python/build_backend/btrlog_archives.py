"""Writes wheels and sdists. Equal files give equal archives."""

import base64
import gzip
import hashlib
import io
import os
import stat
import tarfile
import time
import zipfile
from pathlib import Path

# A zip file cannot hold a time before 1980.
_TIME = max(int(os.environ.get("SOURCE_DATE_EPOCH") or 0), 315532802)

# pip unpacks the wheel that it has built at once. "make packages" asks for more.
_COMPRESSION = int(os.environ.get("BTRLOG_WHEEL_COMPRESSION") or 1)


def write_wheel(directory: Path, release: str, tag: str, files: dict[str, bytes], info: dict[str, bytes]) -> str:
    """Returns the wheel's name. The files in `info` go into the directory .dist-info."""
    description = f"Wheel-Version: 1.0\nGenerator: btrlog_build\nRoot-Is-Purelib: false\nTag: {tag}\n"
    info = info | {"WHEEL": description.encode()}
    entries = sorted(files.items())
    entries += [(f"{release}.dist-info/{path}", data) for path, data in sorted(info.items())]
    record = f"{release}.dist-info/RECORD"
    lines = [f"{path},sha256={_digest(data)},{len(data)}\n" for path, data in entries]
    entries.append((record, "".join([*lines, f"{record},,\n"]).encode()))
    name = f"{release}-{tag}.whl"
    with zipfile.ZipFile(directory / name, "w") as wheel:
        for path, data in entries:
            entry = zipfile.ZipInfo(path, time.gmtime(_TIME)[:6])
            entry.external_attr = (stat.S_IFREG | 0o644) << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED, _COMPRESSION)
    return name


def write_sdist(directory: Path, release: str, files: dict[str, bytes]) -> str:
    """Returns the sdist's name."""
    name = f"{release}.tar.gz"
    with gzip.GzipFile(directory / name, "w", mtime=_TIME) as packed, tarfile.open(fileobj=packed, mode="w") as sdist:
        for path, data in sorted(files.items()):
            entry = tarfile.TarInfo(f"{release}/{path}")
            entry.size = len(data)
            entry.mtime = _TIME
            sdist.addfile(entry, io.BytesIO(data))
    return name


def _digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
