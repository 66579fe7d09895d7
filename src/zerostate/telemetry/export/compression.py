"""Compression of export requests."""

import importlib
import zlib
from collections.abc import Callable
from enum import StrEnum
from typing import Any, Final

from zerostate._base.platform.installation import install_command
from zerostate.errors import ConfigError

GZIP_LEVEL: Final = 6
"""zlib's default. On a 512-span batch it compresses as well as level 9 in half the time."""

ZSTD_LEVEL: Final = 3
"""zstd's default: smaller output than gzip in a tenth of the time."""

_GZIP_WINDOW_BITS: Final = 31
"""Maximum window size plus 16, which selects the gzip container (see the zlib manual)."""


class Compression(StrEnum):
    """Request body compression (OTEL_EXPORTER_OTLP_COMPRESSION)."""

    NONE = "none"
    GZIP = "gzip"
    ZSTD = "zstd"


def compressor(compression: Compression) -> Callable[[bytes], bytes]:
    """Return the compression function; raise `ConfigError` if its package is missing."""
    if compression is Compression.GZIP:
        return _gzip
    if compression is Compression.ZSTD:
        return _zstd()
    return _unchanged


def _unchanged(data: bytes) -> bytes:
    return data


def _gzip(data: bytes) -> bytes:
    # Unlike gzip.compress, this needs no extra import and writes no timestamp.
    stream = zlib.compressobj(GZIP_LEVEL, zlib.DEFLATED, _GZIP_WINDOW_BITS)
    return stream.compress(data) + stream.flush()


def _zstd() -> Callable[[bytes], bytes]:
    zstandard = load_optional("zstandard", extra="zstd", setting="compression: zstd")
    zstd = zstandard.ZstdCompressor(level=ZSTD_LEVEL)

    def compress(data: bytes) -> bytes:
        compressed: bytes = zstd.compress(data)
        return compressed

    return compress


def load_optional(module: str, *, extra: str, setting: str) -> Any:  # noqa: ANN401  # neither optional package ships types
    """Import an optional dependency; raise `ConfigError` if it is missing or unsupported."""
    try:
        loaded = importlib.import_module(module)
    except ImportError as exc:
        raise ConfigError(
            f"{setting} requires the package {module!r}:"
            f" {install_command(extra)}, or choose another setting"
        ) from exc
    from zerostate.telemetry.runtime.versions import SUPPORTED, check_version  # noqa: PLC0415  # once

    if module in SUPPORTED:
        check_version(module, loaded.__version__)
    return loaded
