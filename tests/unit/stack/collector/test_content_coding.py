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
    longest_decoded_bytes,
)

_TEXT = b"spans " * 1000


def _streamed_zstd(text):
    """Compress as a stream, whose frame does not say how long its content is."""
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
def test_a_body_of_just_the_allowed_length_is_decoded(coding, body):
    assert decode_body(body, coding, len(_TEXT)) == _TEXT
    with pytest.raises(TooLargeError):
        decode_body(body, coding, len(_TEXT) - 1)


@_each_coding
def test_a_bomb_is_not_unpacked(coding, compress):
    bomb = compress(bytes(50_000_000))
    most_bytes = 1_000_000

    tracemalloc.start()
    try:
        with pytest.raises(TooLargeError):
            decode_body(bomb, coding, most_bytes)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 3 * most_bytes


@_each_coding
def test_how_long_a_body_can_become_is_known_before(coding, compress):
    text = bytes(5_000_000)
    body = compress(text)

    assert len(text) <= longest_decoded_bytes(body, coding, 10**9)
    assert longest_decoded_bytes(body, coding, 1_000) == 1_000


@_each_coding
def test_a_broken_body_is_refused(coding, compress):
    whole = compress(_TEXT)
    for body in (b"", b"something else", whole[:-9], whole + b"x"):
        with pytest.raises(MalformedBodyError):
            decode_body(body, coding, len(_TEXT))


@_each_coding
def test_too_many_members_are_refused(coding, compress):
    members = compress(b"x") * (MAX_GZIP_MEMBERS + 1)
    with pytest.raises(MalformedBodyError, match="more than 16 members"):
        decode_body(members, coding, 1000)


def test_a_zstd_frame_that_asks_for_much_memory_is_refused():
    parameters = zstandard.ZstdCompressionParameters(window_log=27)
    stream = zstandard.ZstdCompressor(compression_params=parameters).compressobj()
    body = stream.compress(_TEXT) + stream.flush()

    with pytest.raises(MalformedBodyError, match="window of more than"):
        decode_body(body, "zstd", len(_TEXT))
