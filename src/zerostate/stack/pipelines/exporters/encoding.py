"""Request encoding and compression for exporters."""

import gzip
import json
import zlib
from collections.abc import Callable, Mapping
from typing import Any, Final, Literal

import zstandard

from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.editable_logs import logs_to_json
from zerostate.stack.otlp.json_codec.json_encode import resource_spans_to_json
from zerostate.stack.otlp.json_codec.metric_json import metrics_to_json

Compression = Literal["gzip", "zstd", "zlib", "deflate", "none", ""]

_COMPRESSION_LEVEL: Final = 1
"""Higher compression levels cost much more CPU and save few bytes."""

COMPRESSORS: Final[Mapping[str, Callable[[bytes], bytes]]] = {
    "gzip": lambda body: gzip.compress(body, _COMPRESSION_LEVEL),
    "zstd": lambda body: zstandard.compress(body, _COMPRESSION_LEVEL),
    "zlib": lambda body: zlib.compress(body, _COMPRESSION_LEVEL),
    "deflate": lambda body: zlib.compress(body, _COMPRESSION_LEVEL),
}


def request_to_json(request: bytes, signal: PipelineSignal) -> dict[str, Any]:
    if signal == "metrics":
        return metrics_to_json(request)
    if signal == "logs":
        return logs_to_json(request)
    return resource_spans_to_json(decode_protobuf(request).batch.resource_spans)


def json_request(request: bytes, signal: PipelineSignal = "traces") -> bytes:
    """Return an export request in OTLP/JSON, on one line."""
    return json.dumps(request_to_json(request, signal), separators=(",", ":")).encode()
