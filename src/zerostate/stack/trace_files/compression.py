"""Streaming decompression, and peeking into non-seekable streams."""

import gzip
import io
from contextlib import suppress
from typing import IO, TYPE_CHECKING, Final, cast, final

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
    head = bytearray()
    # A truncated gzip stream raises again when the reader gets past `head`.
    with suppress(EOFError):
        while len(head) < count and (
            more := _read_available(stream, count - len(head))
        ):
            head += more
    return bytes(head), prepend(bytes(head), stream)


def prepend(head: bytes, stream: IO[bytes]) -> IO[bytes]:
    return io.BufferedReader(_PrefixedStream(head, stream))


def unpacked(stream: IO[bytes]) -> IO[bytes]:
    """Wrap `stream` in a decompressor if it starts with a gzip or zstd header."""
    head, stream = peek(stream, len(ZSTD_MAGIC))
    if head.startswith(GZIP_MAGIC):
        return cast("IO[bytes]", gzip.GzipFile(fileobj=stream))
    if head == ZSTD_MAGIC:
        decompressor = ZstdDecompressor(max_window_size=MAX_WINDOW_BYTES)
        return decompressor.stream_reader(stream, read_across_frames=True)
    return stream


def _read_available(stream: IO[bytes], size: int) -> bytes:
    """Read up to `size` bytes. Unlike ``read``, this loses no data before a truncation."""
    return (
        stream.read1(size)
        if isinstance(stream, io.BufferedIOBase)
        else stream.read(size)
    )


@final
class RewindableStream(io.RawIOBase):
    """A stream that buffers the bytes read, so that it can be rewound, until `release`."""

    def __init__(self, stream: IO[bytes]) -> None:
        self._stream = stream
        self._consumed: list[bytes] | None = []

    def rewound(self) -> IO[bytes]:
        return prepend(b"".join(self._consumed or ()), self._stream)

    def release(self) -> None:
        self._consumed = None

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: "WriteableBuffer") -> int:
        view = memoryview(buffer).cast("B")
        chunk = _read_available(self._stream, len(view))
        if self._consumed is not None:
            self._consumed.append(chunk)
        view[: len(chunk)] = chunk
        return len(chunk)


@final
class _PrefixedStream(io.RawIOBase):
    """A stream that replays already consumed bytes before the remaining ones."""

    def __init__(self, head: bytes, rest: IO[bytes]) -> None:
        self._head = memoryview(head)
        self._rest = rest

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: "WriteableBuffer") -> int:
        view = memoryview(buffer).cast("B")
        chunk = self._head[: len(view)] or _read_available(self._rest, len(view))
        self._head = self._head[len(view) :]
        view[: len(chunk)] = chunk
        return len(chunk)
