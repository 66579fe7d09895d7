import gzip
import tracemalloc
import zlib

import pytest
import zstandard

from zerostate.stack.collector.content_coding import (
    MAX_GZIP_MEMBERS,
    MalformedBodyError,
    TooLargeError,
    decode_body,
    max_decoded_bytes,
)

_TEXT = b"spans " * 1000


def _streamed_zstd(text):
    """Compress in streaming mode, which omits the content size from the frame header."""
    stream = zstandard.ZstdCompressor().compressobj()
    return stream.compress(text) + stream.flush()


_COMPRESS = {"gzip": gzip.compress, "zstd": zstandard.compress}
_each_coding = pytest.mark.parametrize(
    ("coding", "compress"), _COMPRESS.items(), ids=_COMPRESS.keys()
)


@pytest.mark.parametrize(
    ("coding", "body"),
    [
        ("identity", _TEXT),
        ("gzip", gzip.compress(_TEXT)),
        ("deflate", zlib.compress(_TEXT)),
        ("gzip", gzip.compress(_TEXT[:10]) + gzip.compress(_TEXT[10:])),
        ("zstd", zstandard.compress(_TEXT)),
        ("zstd", _streamed_zstd(_TEXT)),
        ("zstd", zstandard.compress(_TEXT[:10]) + _streamed_zstd(_TEXT[10:])),
    ],
    ids=[
        "identity",
        "gzip",
        "deflate",
        "two gzip members",
        "zstd",
        "streamed zstd",
        "two zstd frames",
    ],
)
def test_body_at_size_limit_is_decoded(coding, body):
    assert decode_body(body, coding, len(_TEXT)) == _TEXT
    with pytest.raises(TooLargeError):
        decode_body(body, coding, len(_TEXT) - 1)


@_each_coding
def test_decompression_bomb_is_rejected_with_bounded_memory(coding, compress):
    bomb = compress(bytes(50_000_000))
    max_bytes = 1_000_000

    tracemalloc.start()
    try:
        with pytest.raises(TooLargeError):
            decode_body(bomb, coding, max_bytes)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 3 * max_bytes


@_each_coding
def test_decoded_size_bound_holds_and_is_capped(coding, compress):
    text = bytes(5_000_000)
    body = compress(text)

    assert len(text) <= max_decoded_bytes(body, coding, 10**9)
    assert max_decoded_bytes(body, coding, 1_000) == 1_000


@_each_coding
def test_malformed_body_is_rejected(coding, compress):
    complete = compress(_TEXT)
    for body in (b"", b"something else", complete[:-9], complete + b"x"):
        with pytest.raises(MalformedBodyError):
            decode_body(body, coding, len(_TEXT))


@_each_coding
def test_too_many_members_are_rejected(coding, compress):
    members = compress(b"x") * (MAX_GZIP_MEMBERS + 1)
    with pytest.raises(MalformedBodyError, match="more than 16 members"):
        decode_body(members, coding, 1000)


def test_zstd_frame_with_large_window_is_rejected():
    parameters = zstandard.ZstdCompressionParameters(window_log=27)
    stream = zstandard.ZstdCompressor(compression_params=parameters).compressobj()
    body = stream.compress(_TEXT) + stream.flush()

    with pytest.raises(MalformedBodyError, match="window exceeds"):
        decode_body(body, "zstd", len(_TEXT))
