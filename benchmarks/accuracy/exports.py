"""The export requests in a recording's files, converted to protobuf."""

import gzip
import lzma
import re
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from benchmarks.accuracy.recordings import Recording, RecordingError
from benchmarks.accuracy.sampling import sampled_body
from zerostate.errors import ZeroStateError
from zerostate.stack.otlp import decode_json
from zerostate.stack.otlp.json_codec.log_json import logs_from_json
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_json
from zerostate.units import NS_PER_S

MAX_OVERHANG_S = 3_600
"""A fault may outlast the spans, but one that is further from them is mislabelled."""

_SIGNAL = re.compile(rb'"resource(Spans|Logs|Metrics)"')
_START_TIME = re.compile(rb'"startTimeUnixNano":\s*"?(\d+)')
_END_TIME = re.compile(rb'"(?:endT|observedT|t)imeUnixNano":\s*"?(\d+)')


@dataclass(frozen=True)
class Export:
    signal: str
    body: bytes
    arrival_s: float


@dataclass(frozen=True)
class Telemetry:
    exports: list[Export]
    """In order of arrival."""
    first_span_s: int
    last_span_s: int
    end_s: float
    """The start of the last span or the end of the last fault, whichever is later."""


def read_telemetry(recording: Recording) -> Telemetry:
    exports = []
    starts_s: set[int] = set()
    for path in recording.files:
        for line, export in _read_file(path, recording.arrivals_s.get(path)):
            exports.append(export)
            if export.signal == "traces":
                starts_s.update(int(ns) // NS_PER_S for ns in _START_TIME.findall(line))
    if not starts_s:
        raise RecordingError("its files contain no spans")
    first_s, last_s = min(starts_s), max(starts_s)
    for index, fault in enumerate(recording.faults):
        if not first_s <= fault.end_s <= last_s + MAX_OVERHANG_S:
            raise RecordingError(
                f"incidents[{index}] ends at {fault.end_s:.0f}, but the spans range from"
                f" {first_s} to {last_s}; expected a Unix time in seconds"
            )
    if recording.needs_sampling:
        exports = _sampled(exports, recording.sample_ratio)
    exports.sort(key=lambda export: export.arrival_s)
    end_s = max([last_s, *(fault.end_s for fault in recording.faults)])
    return Telemetry(exports, first_s, last_s, end_s)


def _sampled(exports: list[Export], ratio: float) -> list[Export]:
    kept = [
        replace(export, body=body)
        for export in exports
        if (body := sampled_body(export.signal, export.body, ratio))
    ]
    if not any(export.signal == "traces" for export in kept):
        raise RecordingError(f"sampling at {ratio:g} leaves no spans")
    return kept


def _read_file(
    path: Path, arrivals_s: list[float] | None
) -> Iterator[tuple[bytes, Export]]:
    codec = lzma if path.suffix == ".xz" else gzip
    try:
        lines = codec.decompress(path.read_bytes()).splitlines()
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        raise RecordingError(f"cannot decompress {path}: {error}") from error
    if arrivals_s is not None and len(arrivals_s) != len(lines):
        raise RecordingError(
            f"{path} has {len(lines)} lines, but {len(arrivals_s)} arrival times"
        )
    for index, line in enumerate(lines):
        try:
            signal, body = _to_protobuf(line)
        except ZeroStateError as error:
            raise RecordingError(f"{path}, line {index + 1}: {error}") from error
        if arrivals_s:
            yield line, Export(signal, body, arrivals_s[index])
        elif times_ns := _END_TIME.findall(line):
            yield line, Export(signal, body, max(map(int, times_ns)) / NS_PER_S)


def _to_protobuf(line: bytes) -> tuple[str, bytes]:
    """Return the signal and the body of a request. A file may mix signals."""
    found = _SIGNAL.search(line)
    if found and found[1] == b"Logs":
        return "logs", logs_from_json(line, 0)
    if found and found[1] == b"Metrics":
        return "metrics", metrics_from_json(line)
    return "traces", decode_json(line).batch.payload
