"""Writers for format 1 data directories; see `segments/legacy/wal_v1.py`."""

import struct
import zlib
from collections.abc import Sequence
from pathlib import Path

MAGIC = b"ZSWAL\x00\x00\x01"


def record(marker: bytes, payload: bytes) -> bytes:
    """Encode a WAL record."""
    length = struct.pack("<I", len(payload))
    return marker + length + struct.pack("<I", zlib.crc32(length + payload)) + payload


def write_log(directory: Path, number: int, payloads: Sequence[bytes]) -> Path:
    """Write the WAL file `number` of a data directory, and return its path."""
    path = directory / "wal" / f"{number:012d}.wal"
    path.parent.mkdir(parents=True, exist_ok=True)
    marker = struct.pack("<Q", number + 1)
    path.write_bytes(
        MAGIC + marker + b"".join(record(marker, payload) for payload in payloads)
    )
    return path
