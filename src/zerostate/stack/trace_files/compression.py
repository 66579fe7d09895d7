"""Streaming decompression, and peeking into non-seekable streams."""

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
"""Maximum zstd window size, equal to the default limit of the ``zstd`` command."""


def peek(stream: IO[bytes], count: int) -> tuple[bytes, IO[bytes]]:
    """Return up to `count` leading bytes and a stream that still includes them.

    Works on non-seekable streams such as pipes.
    """
    head = b""
    while len(head) < count and (more := stream.read(count - len(head))):
        head += more
    return head, io.BufferedReader(_PrefixedStream(head, stream))


def unpacked(stream: IO[bytes]) -> IO[bytes]:
    """Wrap `stream` in a decompressor if it starts with a gzip or zstd header."""
    head, stream = peek(stream, len(ZSTD_MAGIC))
    if head.startswith(GZIP_MAGIC):
        return io.BufferedReader(gzip.GzipFile(fileobj=stream))
    if head == ZSTD_MAGIC:
        decompressor = ZstdDecompressor(max_window_size=MAX_WINDOW_BYTES)
        return decompressor.stream_reader(stream, read_across_frames=True)
    return stream


@final
class _PrefixedStream(io.RawIOBase):
    """A stream that replays already consumed bytes before the remaining ones."""

    def __init__(self, head: bytes, rest: IO[bytes]) -> None:
        self._head = head
        self._rest = rest

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: "WriteableBuffer") -> int:
        view = memoryview(buffer).cast("B")
        chunk = self._head[: len(view)] or self._rest.read(len(view))
        self._head = self._head[len(view) :]
        view[: len(chunk)] = chunk
        return len(chunk)
