"""Parsing and validation of user-supplied export request headers."""

import re
import sys
from collections.abc import Mapping
from typing import Any, Final, cast
from urllib.parse import unquote

import zerostate
from zerostate.errors import ConfigError

MAX_HEADERS: Final = 64
"""Maximum number of user headers; receivers reject more than about 100 in total."""

_TOKEN: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""A field name (RFC 9110, section 5.6.2)."""

_VALUE: Final = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
"""A field value (RFC 9110, section 5.5); notably excludes line breaks."""

_METADATA_KEY: Final = re.compile(r"(?!grpc-|te\Z)[0-9a-z_.-]+(?<!-bin)")
"""A gRPC ASCII metadata key.

The ``-bin`` suffix denotes binary values, and ``grpc-`` and ``te`` are reserved ("gRPC
over HTTP2", "Custom-Metadata").
"""

_METADATA_VALUE: Final = re.compile(r"[\x20-\x7e]*")
"""A gRPC ASCII metadata value ("gRPC over HTTP2", "ASCII-Value")."""

_RESERVED_HEADERS: Final = frozenset(
    {
        "connection",
        "content-encoding",
        "content-length",
        "content-type",
        "host",
        "transfer-encoding",
    }
)


def user_agent() -> str:
    version = "{}.{}.{}".format(*sys.version_info)
    return f"zerostate-telemetry/{zerostate.__version__} Python/{version}"


def _parse_pair(pair: str) -> tuple[str, str]:
    key, _, value = pair.partition("=")
    return unquote(key.strip()).lower(), unquote(value.strip())


def usable_headers(text: str, *, is_grpc: bool) -> tuple[dict[str, str], list[str]]:
    """Parse OTEL_EXPORTER_OTLP_HEADERS, skipping invalid entries.

    Returns:
        The valid headers, and one message for each skipped entry. Messages never quote
        the entry: an API key without its ``name=`` looks like a name.
    """
    headers: dict[str, str] = {}
    problems = []
    for number, pair in enumerate(text.split(","), 1):
        key, value = _parse_pair(pair)
        if "=" in pair and _can_send({**headers, key: value}, is_grpc=is_grpc):
            headers[key] = value
        elif pair.strip():
            problems.append(f"entry {number} is not a valid name=value header")
    return headers, problems


def _can_send(headers: Mapping[str, str], *, is_grpc: bool) -> bool:
    try:
        (check_metadata if is_grpc else check_headers)(headers, setting="headers")
    except ConfigError:
        return False
    return True


def parse_headers(text: str, *, setting: str) -> dict[str, str]:
    """Parse OTEL_EXPORTER_OTLP_HEADERS.

    Args:
        text: ``key=value,key=value``; values are percent-decoded (OpenTelemetry
            protocol exporter, "Specifying headers via environment variables").
        setting: Setting name for error messages.

    Raises:
        ConfigError: An entry has no ``=`` or is not a valid header. Values may be secret
            and are never quoted.
    """
    headers = {}
    for number, pair in enumerate(text.split(","), 1):
        if not pair.strip():
            continue
        if "=" not in pair:
            raise ConfigError(f"{setting}: entry {number} is not key=value")
        key, value = _parse_pair(pair)
        headers[key] = value
    check_headers(headers, setting=setting)
    return headers


def check_headers(headers: Mapping[str, str], *, setting: str) -> None:
    """Raise `ConfigError` listing every invalid header, without quoting values."""
    problems = []
    if len(headers) > MAX_HEADERS:
        problems.append(f"{setting}: more than {MAX_HEADERS} headers")
    # Untyped callers may pass numbers, bytes or None.
    for key, value in cast("Mapping[Any, Any]", headers).items():
        if not isinstance(key, str) or not isinstance(value, str):
            problems.append(f"{setting}: name or value of {key!r} is not a string")
        elif not _TOKEN.fullmatch(key):
            problems.append(f"{setting}: {key!r} is not a valid header name")
        elif key.lower() in _RESERVED_HEADERS:
            problems.append(f"{setting}: {key!r} is set by the exporter itself")
        elif not _VALUE.fullmatch(value):
            problems.append(
                f"{setting}: the value of {key!r} contains invalid characters"
            )
    if problems:
        raise ConfigError(*problems)


def check_metadata(headers: Mapping[str, str], *, setting: str) -> None:
    """Validate `headers` like `check_headers`, and against gRPC's stricter rules."""
    check_headers(headers, setting=setting)
    problems = []
    for key, value in headers.items():
        if not _METADATA_KEY.fullmatch(key.lower()):
            problems.append(
                f"{setting}: {key!r} is not a valid gRPC metadata key; use"
                " letters, digits, - _ and ., without a grpc- prefix or -bin suffix"
            )
        elif not _METADATA_VALUE.fullmatch(value):
            problems.append(
                f"{setting}: the value of {key!r} is not valid gRPC metadata;"
                " use printable ASCII"
            )
    if problems:
        raise ConfigError(*problems)
