"""Labelled recordings, and the validation of their labels files.

docs/internals/changing-diagnosis.md describes the format.
"""

import json
import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

LABELS_SUFFIX = "labels.json"

_Event = TypeVar("_Event")
_JsonObject = Mapping[str, Any]


class RecordingError(Exception):
    """A recording that cannot be read or evaluated."""


@dataclass(frozen=True, kw_only=True)
class Fault:
    description: str
    earliest_s: float
    """When it was injected, which may precede its first effect at `start_s`."""
    start_s: float
    end_s: float
    cause: re.Pattern[str]
    reason: re.Pattern[str] | None
    failed_requests: int | None = None
    """The failures that the client saw, if they were recorded."""
    true_reasons: tuple[re.Pattern[str], ...] = ()
    """What a report may also state, although it does not suffice as the `reason`."""


@dataclass(frozen=True)
class BenignEvent:
    description: str
    start_s: float
    end_s: float

    @property
    def is_accidental(self) -> bool:
        """Whether it is a real but unplanned disturbance, which may be reported."""
        return "accidental" in self.description


@dataclass(frozen=True, kw_only=True)
class Recording:
    name: str
    faults: list[Fault]
    benign: list[BenignEvent]
    files: list[Path]
    arrivals_s: dict[Path, list[float]]
    """The arrival time of each line, for the files whose arrivals were recorded."""
    sample_ratio: float = 1
    """The share of the traces that the stack receives."""
    needs_sampling: bool = False
    """Whether the files still have all traces, although `sample_ratio` is below 1."""


def with_sampling(recording: Recording, ratio: float) -> Recording:
    """Return the recording as if its services had kept only a share of the traces."""
    if ratio == 1:
        return recording
    # Two samplers may or may not use the same bits, so their joint ratio is unknown.
    if recording.sample_ratio < 1:
        raise RecordingError(f"{recording.name} is already sampled; omit --sample")
    name = f"{recording.name}@{ratio:g}"
    return replace(recording, name=name, sample_ratio=ratio, needs_sampling=True)


def find_recordings(path: Path) -> list[Recording]:
    """Read the labels files in a directory, or a single labels file."""
    if not path.exists():
        raise RecordingError(f"{path} does not exist")
    files = sorted(path.glob(f"*{LABELS_SUFFIX}")) if path.is_dir() else [path]
    if not files:
        raise RecordingError(f"{path} has no file whose name ends in {LABELS_SUFFIX}")
    return [read_recording(file) for file in files]


def read_recording(path: Path) -> Recording:
    labels, directory = _read_object(path), path.parent
    prefix = path.name.removesuffix(LABELS_SUFFIX).rstrip("-")
    try:
        return Recording(
            name=prefix or directory.resolve().name,
            faults=_events(labels, "incidents", _fault),
            benign=_events(labels, "benign", _benign_event),
            files=_files(labels, directory),
            arrivals_s=_arrivals_s(labels, directory),
            sample_ratio=_ratio(labels, "sample_ratio")
            if "sample_ratio" in labels
            else 1,
        )
    except RecordingError as error:
        raise RecordingError(f"{path}: {error}") from error


def _read_object(path: Path) -> _JsonObject:
    try:
        document = json.loads(path.read_bytes())
    except OSError as error:
        raise RecordingError(f"cannot read {path}: {error.strerror}") from error
    except ValueError as error:
        raise RecordingError(f"{path} is not valid JSON: {error}") from error
    if not isinstance(document, dict):
        raise RecordingError(f"{path} must contain a JSON object")
    return document


def _files(labels: _JsonObject, directory: Path) -> list[Path]:
    if not _list(labels, "traces"):
        raise RecordingError("'traces' is empty; expected at least one file name")
    files = []
    for key in ("traces", "logs", "metrics", "running"):
        for name in _list(labels, key) if key in labels else []:
            if not isinstance(name, str) or not (directory / name).is_file():
                raise RecordingError(f"{key!r} lists {name!r}, which is not a file")
            files.append(directory / name)
    return files


def _arrivals_s(labels: _JsonObject, directory: Path) -> dict[Path, list[float]]:
    if "arrivals" not in labels:
        return {}
    arrivals_s = _read_object(directory / _string(labels, "arrivals"))
    for name, times_s in arrivals_s.items():
        if not isinstance(times_s, list) or not all(map(_is_number, times_s)):
            raise RecordingError(f"the arrivals of {name!r} must be a list of numbers")
    return {directory / name: times_s for name, times_s in arrivals_s.items()}


def _events(
    labels: _JsonObject, key: str, parse: Callable[[_JsonObject], _Event]
) -> list[_Event]:
    events = []
    for index, label in enumerate(_list(labels, key)):
        if not isinstance(label, dict):
            raise RecordingError(f"{key}[{index}] is {label!r}; expected an object")
        try:
            events.append(parse(label))
        except RecordingError as error:
            raise RecordingError(f"{key}[{index}]: {error}") from error
    return events


def _fault(label: _JsonObject) -> Fault:
    start_s, end_s = _period_s(label, "start", "end")
    earliest_s = start_s
    if "earliest" in label:
        earliest_s, _ = _period_s(label, "earliest", "end")
    return Fault(
        description=_string(label, "description"),
        earliest_s=earliest_s,
        start_s=start_s,
        end_s=end_s,
        cause=_pattern(label, "cause", re.IGNORECASE),
        reason=_pattern(label, "reason") if "reason" in label else None,
        failed_requests=_count(label, "failed") if "failed" in label else None,
        true_reasons=_patterns(label, "true_reasons")
        if "true_reasons" in label
        else (),
    )


def _benign_event(label: _JsonObject) -> BenignEvent:
    return BenignEvent(_string(label, "description"), *_period_s(label, "start", "end"))


def _period_s(label: _JsonObject, first: str, last: str) -> tuple[float, float]:
    first_s, last_s = _time_s(label, first), _time_s(label, last)
    if last_s < first_s:
        raise RecordingError(f"{last!r} ({last_s}) is before {first!r} ({first_s})")
    return first_s, last_s


def _pattern(label: _JsonObject, key: str, flags: int = 0) -> re.Pattern[str]:
    try:
        return re.compile(_string(label, key), flags)
    except re.error as error:
        raise _invalid(label, key, f"a regular expression ({error})") from error


def _patterns(label: _JsonObject, key: str) -> tuple[re.Pattern[str], ...]:
    items = {f"{key}[{index}]": each for index, each in enumerate(_list(label, key))}
    return tuple(_pattern(items, name) for name in items)


def _time_s(label: _JsonObject, key: str) -> float:
    if not _is_number(label.get(key)):
        raise _invalid(label, key, "a Unix time in seconds")
    return float(label[key])


def _ratio(owner: _JsonObject, key: str) -> float:
    if not _is_number(owner[key]) or not 0 < owner[key] <= 1:
        raise _invalid(owner, key, "more than 0 and at most 1")
    return float(owner[key])


def _count(label: _JsonObject, key: str) -> int:
    value = label[key]
    if isinstance(value, bool) or not isinstance(value, int) or value < 0:
        raise _invalid(label, key, "a non-negative integer")
    return value


def _string(owner: _JsonObject, key: str) -> str:
    if not isinstance(value := owner.get(key), str):
        raise _invalid(owner, key, "a string")
    return value


def _list(owner: _JsonObject, key: str) -> list[object]:
    if not isinstance(value := owner.get(key), list):
        raise _invalid(owner, key, "a list")
    return value


def _is_number(value: object) -> bool:
    is_numeric = isinstance(value, int | float) and math.isfinite(value)
    return is_numeric and not isinstance(value, bool)


def _invalid(owner: _JsonObject, key: str, expected: str) -> RecordingError:
    actual = repr(owner[key]) if key in owner else "missing"
    return RecordingError(f"{key!r} is {actual}; expected {expected}")
