"""The records of `incidents.db`, which define its format independently of the classes in memory.

Values are copied to and from their records by field name. These changes keep the format:

- To add a field, append it to its record with a default, which earlier rows get.
- To rename a field of a record, keep its stored name with ``msgspec.field(name=...)``.
- To retire a field, leave it in its record with a default.

Any other change, also to a value of an enumeration or to the array types `CELL` and
`STORED_MESSAGE`, needs a new `FORMAT_VERSION` and a migration in `database`.
"""

import zlib
from functools import cache
from inspect import signature
from itertools import starmap
from operator import attrgetter
from typing import Any, Final, TypeVar

import msgspec
import numpy as np

from zerostate.errors import StoreCorruptError
from zerostate.stack.derived.schemas import ConcurrentChanges
from zerostate.trace_analysis.incidents.detector import records as detector
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.episodes import episode
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.grouping.affected import OperationImpact
from zerostate.trace_analysis.incidents.holds.context import Signs
from zerostate.trace_analysis.incidents.lifecycle import rounds
from zerostate.trace_analysis.incidents.lifecycle.incident import Severity
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import CELL, MESSAGE, Summary
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.reading.message_ids import NO_PARTITION
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.sampling.inference import Rate
from zerostate.trace_analysis.sampling.samplers import Sampler

FORMAT_VERSION: Final = 7

_MESSAGE_FIELDS: Final = [each for each in MESSAGE.names or () if each != "partition"]
STORED_MESSAGE: Final = np.dtype([(name, MESSAGE[name]) for name in _MESSAGE_FIELDS])
"""The partitions are a separate field of the record, which earlier rows lack."""

_Value = TypeVar("_Value")


class DamagedError(StoreCorruptError):
    """The file or one of its records cannot be read."""


class _Array(msgspec.Struct, array_like=True):
    """A record whose fields are stored by position."""


class _Map(msgspec.Struct):
    """A record whose fields are stored by name."""


class _Series(_Array):
    environment: str
    service: str
    operation: str
    signal: Signal
    subsystem: str = msgspec.field(name="resource")
    server: str
    relay: str
    address: str


class _Track(_Array):
    series: _Series
    effect: Effect
    is_pooled: bool
    symptom: str = ""


class _Progress(_Array):
    at_s: float
    last_s: float
    end_s: float
    seen_s: float
    weight: float
    later_weight: float
    recovery: float
    recent_s: float
    status: detector.Status
    worsening: float = 0
    normal_weight: float = 0
    later_normal_weight: float = 0


class _Fact(_Map):
    kind: str
    values: (
        "dict[str, _Fact | str | bool | int | float | tuple[_Fact | str, ...] | None]"
    )


class _Change(_Map):
    track: _Track
    step_s: int
    start_s: float
    alarm_s: float
    checkpoints: tuple[_Progress, ...]
    usual_gap_s: float
    level: int
    limits: tuple[tuple[_Series, int], ...]
    odds: tuple[float, float]
    recovery: float
    baseline: bytes
    baseline_s: float
    is_sampled: bool
    witness: str
    share: float = 1
    wait_s: float = 0
    state: str = ""
    description: _Fact | None = None
    is_expired: bool = False
    is_nested: bool = False
    traced_calls: tuple[_Series, ...] = ()
    unit_weight: float = 1
    updates_share: bool = False


class _Query(_Array):
    signal: str
    text: str
    service: str
    period_s: tuple[float, float]
    parameters: tuple[tuple[str, str], ...] = ()
    statistic: str = ""


class _Reason(_Array):
    kind: str
    claim: _Fact | str
    proof: _Fact | str
    query: _Query
    is_stated: bool = False
    cause: str = ""


class _Cause(_Array):
    name: str
    kind: str
    symptom: _Fact | str


class _Impact(_Array):
    service: str
    operation: str
    is_entry: bool
    affected: int
    failed: int
    total: int
    traces: tuple[int, ...] = ()
    failed_traces: tuple[int, ...] = ()
    shortest_s: float = 0
    proxy_operation: str = ""


class _Example(_Array):
    trace_id: str
    span_id: str


class _Chart(_Array):
    series: _Series
    effect: Effect
    start_s: int
    step_s: int
    values: list[float | None]


class _Origin(_Array):
    service: str
    name: str
    namespace: str
    environment: str
    version: str
    instance: str
    host: str
    zone: str
    process: str
    revision: str
    repository: str
    language: str = ""
    peer: str = ""
    reporter: str = ""
    kubernetes_namespace: str = ""


class _Episode(_Map):
    environment: str
    subsystem: str = msgspec.field(name="resource")
    start_s: float
    end_s: float
    alarm_s: float
    known_s: float
    changes: list[str]
    track: _Track
    effect: Effect
    subject: _Fact | str
    state: _Fact | str
    circumstance: _Fact | str
    causes: list[_Cause]
    path: list[tuple[str, str]]
    example: _Example
    chart: _Chart
    mechanism: Mechanism | None
    evidence: _Fact | str
    error: str
    time_s: float
    operations: tuple[_Impact, ...]
    requests: float
    failed_requests: float
    abnormal: tuple[float, float]
    is_estimate: bool
    healthy_example: _Example | None
    reasons: tuple[_Reason, ...] = ()
    origins: tuple[_Origin, ...] = ()
    failing_s: float = 0
    failed_share: float = 0
    delay_s: float = 0
    hold_rule: str = msgspec.field(default="", name="excuse")
    is_minor: bool = False
    is_period: bool = False
    served: float = 0
    counted_changes: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        # Up to version 3, subjects were text, whose parts a title needs.
        if not isinstance(text := self.subject, str):
            return
        name, _, part = text.partition(" (") if text.endswith(")") else (text, "", "")
        self.subject = _Fact("resource", {"name": name, "part": part.removesuffix(")")})
        for cause in self.causes:
            if text == f"The queue {cause.name}":
                self.subject = _Fact("queue", {"name": cause.name})
            elif text == f"{cause.kind.capitalize()} {cause.name}":
                self.subject = _Fact(
                    "shared_place", {"name": cause.name, "kind": cause.kind}
                )


class _Explained(_Array):
    window_s: tuple[int, int]
    version: int
    inputs: list[tuple[str, float, float, int, bool]]
    is_settled: bool
    episodes: list[_Episode]
    volume: tuple[int, int] = (0, 0)


class _Charted(_Array):
    version: tuple[int, int, int]
    chart: _Chart
    later_version: int = 0


class _Hold(_Array):
    rule: str
    reason: _Fact
    until_s: float
    is_final: bool
    is_listed: bool


class _Signs(_Array):
    of_environment: bool
    of_service: bool


class _HoldRecord(_Array):
    period_s: tuple[float, float]
    version: tuple[float, int]
    signs: _Signs
    holds: list[_Hold]
    is_inherited: bool = True


class _Severity(_Array):
    is_failing: bool
    failed_share: float
    delay_s: float


class _Transition(_Array):
    sequence: int
    kind: rounds.Kind
    at_s: float
    detail: str


class _Record(_Map):
    id: str
    start_s: float
    end_s: float
    aliases: tuple[str, ...]
    marks: tuple[str, ...]
    origin: str
    transitions: tuple[_Transition, ...]
    reported: _Severity
    topics: tuple[str, ...]
    due: rounds.Kind | None
    due_s: float
    relieved_s: float
    last_seen: _Episode | None
    reported_failures: int = 0


class _Position(_Map):
    done_s: dict[int, float]
    stale: dict[int, list[tuple[float, float]]]


class _Survey(_Array):
    axis: tuple[str, str]
    volume: tuple[int, int]
    changes: ConcurrentChanges


class _Summary(_Array):
    series: list[_Series]
    cells: bytes
    messages: bytes
    is_transposed: bool = False
    partitions: bytes = b""


class _Rate(_Array):
    sampler: Sampler
    ratio: float
    is_partial: bool


class _RateHistory(_Map):
    starts: tuple[int, ...]
    rates: tuple[_Rate | None, ...]
    last_minute: int
    refuted: tuple[_Rate, ...] = ()
    has_final_weights: bool = False
    keeps_failures_from: int | None = None


RECORDS: Final[dict[str, type]] = {
    "changes": _Change,
    "cursors": int,
    "episodes": _Explained,
    "charts": _Charted,
    "holds": _HoldRecord,
    "incidents": _Record,
    "position": _Position,
    "surveys": _Survey,
    "witnesses": float,
    "rejections": float,
    "sampling": _RateHistory,
}
"""The record of each kind of row in the table ``facts``."""

PARTS: Final[dict[type, type]] = {
    Series: _Series,
    Track: _Track,
    Origin: _Origin,
    Rate: _Rate,
    Fact: _Fact,
    detector.Progress: _Progress,
    detector.EvidenceQuery: _Query,
    detector.Reason: _Reason,
    episode.Cause: _Cause,
    OperationImpact: _Impact,
    episode.Example: _Example,
    Chart: _Chart,
    episode.Episode: _Episode,
    Hold: _Hold,
    Signs: _Signs,
    Severity: _Severity,
    rounds.Transition: _Transition,
}
"""The record of each class that occurs inside such a row."""

_COUNTERPARTS: Final = PARTS | {record: kind for kind, record in PARTS.items()}

_SERIES_FIELDS: Final = attrgetter(*_Series.__struct_fields__)
"""Summaries have many thousands of series, for which `_copy` is too slow."""


def encode_record(name: str, value: object) -> bytes:
    record = RECORDS[name]
    return pack(value if record in (int, float) else _copy(value, record))


def decode_record(name: str, content: bytes, kind: type[_Value]) -> _Value:
    record: Any = unpack(content, RECORDS[name])
    return record if isinstance(record, kind) else _copy(record, kind)


def encode_summary(summary: Summary) -> bytes:
    series = list(starmap(_Series, map(_SERIES_FIELDS, summary.series)))
    # The bytes at one offset of all cells are alike, so they compress better together.
    cells = _transposed(summary.cells.tobytes(), (len(summary.cells), CELL.itemsize))
    messages = summary.messages[_MESSAGE_FIELDS].astype(STORED_MESSAGE).tobytes()
    partitions = summary.messages["partition"].tobytes()
    return pack(
        _Summary(series, cells, messages, is_transposed=True, partitions=partitions)
    )


def decode_summary(content: bytes) -> Summary:
    record = unpack(content, _Summary)
    cells = record.cells
    if record.is_transposed:
        cells = _transposed(cells, (CELL.itemsize, len(cells) // CELL.itemsize))
    stored = np.frombuffer(record.messages, STORED_MESSAGE)
    messages = np.empty(len(stored), MESSAGE)
    messages[_MESSAGE_FIELDS] = stored
    messages["partition"] = (
        np.frombuffer(record.partitions, MESSAGE["partition"])
        if record.partitions
        else NO_PARTITION
    )
    fields = map(attrgetter(*Series._fields), record.series)
    return Summary(list(starmap(Series, fields)), np.frombuffer(cells, CELL), messages)


def _transposed(data: bytes, shape: tuple[int, int]) -> bytes:
    return np.frombuffer(data, np.uint8).reshape(shape).T.tobytes()


def pack(value: object) -> bytes:
    """Encode a record or a digest. The compression includes a checksum."""
    return zlib.compress(msgspec.msgpack.encode(value, enc_hook=_plain))


def unpack(content: bytes, kind: type[_Value]) -> _Value:
    try:
        return msgspec.msgpack.decode(zlib.decompress(content), type=kind)
    except (zlib.error, msgspec.DecodeError, TypeError) as error:
        raise DamagedError(f"a record of incidents is unreadable: {error}") from error


def _plain(number: np.generic) -> object:
    return number.item()


def _copy(value: object, target: type[_Value]) -> _Value:
    """Convert a value to its record, or back. A field that the record lacks is an error."""
    in_memory: type = target if isinstance(value, _Array | _Map) else type(value)
    names = _field_names(in_memory)
    return target(**{name: _converted(getattr(value, name)) for name in names})


def _converted(value: object) -> object:
    if target := _COUNTERPARTS.get(type(value)):
        return _copy(value, target)
    if type(value) is list or type(value) is tuple:
        return type(value)(map(_converted, value))
    if type(value) is dict:
        return {key: _converted(each) for key, each in value.items()}
    return value


@cache
def _field_names(kind: type) -> tuple[str, ...]:
    return tuple(signature(kind).parameters)
