"""Files unpacked while they are read, and looked into without losing a byte."""

import gzip
import io
from typing import IO, TYPE_CHECKING, Final, final

from typing_extensions import override
from zstandard import ZstdDecompressor

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

GZIP_MAGIC: Final = b"\x1f\x8b"
ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"

MAX_WINDOW_BYTES: Final = 1 << 27
"""Memory that a zstd file may ask for: all that ``zstd`` itself grants by default."""


def looked_into(stream: IO[bytes], count: int) -> tuple[bytes, IO[bytes]]:
    """Return the first `count` bytes, or all if there are fewer, and the whole stream.

    Works for pipes, which cannot go back.
    """
    head = b""
    while len(head) < count and (more := stream.read(count - len(head))):
        head += more
    return head, io.BufferedReader(_Rewound(head, stream))


def unpacked(stream: IO[bytes]) -> IO[bytes]:
    """Return what is in `stream`, without gzip or zstd if it is packed so."""
    head, stream = looked_into(stream, len(ZSTD_MAGIC))
    if head.startswith(GZIP_MAGIC):
        return io.BufferedReader(gzip.GzipFile(fileobj=stream))
    if head == ZSTD_MAGIC:
        unpacker = ZstdDecompressor(max_window_size=MAX_WINDOW_BYTES)
        return unpacker.stream_reader(stream, read_across_frames=True)
    return stream


@final
class _Rewound(io.RawIOBase):
    """A stream with the bytes before it that were read already."""

    def __init__(self, head: bytes, rest: IO[bytes]) -> None:
        self._head = head
        self._rest = rest

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: "WriteableBuffer") -> int:
        room = memoryview(buffer).cast("B")
        chunk = self._head[: len(room)] or self._rest.read(len(room))
        self._head = self._head[len(room) :]
        room[: len(chunk)] = chunk
        return len(chunk)
