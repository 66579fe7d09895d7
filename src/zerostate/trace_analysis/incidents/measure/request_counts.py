"""Mergeable counters of the spans whose kind and status do not show what they mean.

Span metrics take each server or consumer span for a request, and its status for the outcome.
These counters record where the model of a request differs, so they are empty for most traffic.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.incidents.measure.arrays import combine, encode
from zerostate.trace_analysis.incidents.measure.requests import RequestColumns
from zerostate.trace_analysis.incidents.measure.spans import Array, Kind, Spans
from zerostate.trace_analysis.requests.model import Outcome, Work
from zerostate.trace_analysis.requests.roles import Role
from zerostate.trace_analysis.service_names import qualified_name
from zerostate.units import NS_PER_S

_RECEIVERS: Final = Kind.SERVER, Kind.CONSUMER

_DURATION_BITS: Final = 7
"""The leading bits of a duration, which determine its bucket in span metrics."""

_ROW: Final = np.dtype([("at_s", "<i8"), ("weight", "<f8"), ("key", "<i4")])


class View(IntEnum):
    """The span that stands for a request."""

    SERVICE = 0
    """Its entry span."""
    ENDPOINT = 1
    """The span that names it."""
    CALL = 2
    """The call from another service, whose qualified name takes the place of the span's."""


class SpanClass(NamedTuple):
    """The spans that one series of span metrics counts, with folded ids."""

    service: str
    namespace: str
    environment: str
    name: str
    kind: int
    has_error_status: bool

    @property
    def usual_work(self) -> Work:
        return Work.SERVED if self.kind in _RECEIVERS else Work.BACKGROUND

    @property
    def usual_outcome(self) -> Outcome:
        return Outcome.FAILED if self.has_error_status else Outcome.SUCCEEDED


class Key(NamedTuple):
    """What some spans mean. Their work is `BACKGROUND` if they stand for no request in the view.

    Attributes:
        span_ns: The duration of an operation that outlasted its abandoned request, or else 0.
        request_ns: The duration of that request. Both are rounded down to their bucket.
        may_hide_failure: Whether the spans are a sample of traces with operations, whose
            failures the sample may have missed.
    """

    view: View
    spans: SpanClass
    work: Work
    outcome: Outcome
    is_sampled: bool
    span_ns: int = 0
    request_ns: int = 0
    may_hide_failure: bool = False


_MISSING: Final = Key(
    View.CALL,
    SpanClass("", "", "", "", 0, has_error_status=False),
    Work.BACKGROUND,
    Outcome.FAILED,
    is_sampled=False,
)
"""The key of the times that could not be counted. It matches no span."""


class Packed(NamedTuple):
    """The stored form of `RequestCounts`. Its rows are transposed, which compresses better."""

    columns: bytes
    keys: Sequence[Key]


@dataclass(frozen=True, slots=True)
class RequestCounts:
    """The sampling weight of spans by their start, and the keys that the rows index."""

    rows: Array = field(default_factory=lambda: np.empty(0, _ROW))
    keys: Sequence[Key] = ()

    @classmethod
    def of(cls, spans: Spans, step_s: int, is_counted: Array) -> Self:
        """Count the spans of a mask. The others only complete their traces."""
        requests = RequestColumns(spans)
        entries = np.flatnonzero(requests.is_entry & (requests.work != Work.BACKGROUND))
        names: dict[str, int] = {}
        is_uncertain = _sampled_with_operations(spans, requests)
        parts = [
            _of_spans(spans, requests, entries, View.SERVICE, names),
            _of_spans(spans, requests, entries, View.ENDPOINT, names),
            _of_calls(spans, requests, entries, is_uncertain, names),
        ]
        table = np.concatenate(parts, axis=1)
        at, *columns = table.compress(is_counted[table[0]], axis=1)
        weights = spans.rows["weight"][at]
        columns += spans.rows["origin"][at], weights != 1, is_uncertain[at]
        overruns_ns = _overruns_ns(spans, requests, at, views=columns[0])
        examples, groups = combine(*columns, *map(_ranks, overruns_ns))
        texts = list(names)
        keys = []
        fields = np.array([each[examples] for each in (*columns, *overruns_ns)])
        for *example, may_hide_failure, span_ns, request_ns in fields.T.tolist():
            view, name, kind, has_error_status, work, outcome, code, is_sampled = (
                example
            )
            origin = spans.origins[code]
            own = SpanClass(
                origin.name,
                origin.namespace,
                origin.environment,
                texts[name],
                kind,
                bool(has_error_status),
            )
            keys.append(
                Key(
                    View(view),
                    own,
                    Work(work),
                    Outcome(outcome),
                    bool(is_sampled),
                    span_ns,
                    request_ns,
                    bool(may_hide_failure),
                )
            )
        rows = np.empty(len(at), _ROW)
        rows["at_s"] = spans.rows["start_s"][at]
        rows["weight"] = weights
        rows["key"] = groups
        return cls.join([cls(rows, keys)]).in_steps(0, step_s)

    @classmethod
    def missing(cls, times_s: Sequence[int]) -> Self:
        """Return the record that some steps could not be counted."""
        return cls(np.array([(at_s, 0, 0) for at_s in times_s], _ROW), [_MISSING])

    @property
    def is_complete(self) -> bool:
        return _MISSING not in self.keys

    @classmethod
    def join(cls, parts: Sequence[Self]) -> Self:
        keys: dict[Key, int] = {}
        rows = np.concatenate([np.empty(0, _ROW), *(part.rows for part in parts)])
        if parts:
            rows["key"] = np.concatenate(
                [encode(e.keys, keys)[e.rows["key"]] for e in parts]
            )
        return cls(rows, list(keys))

    def in_steps(self, first_s: int, step_s: int) -> Self:
        """Add up the rows of each step. None may be earlier than `first_s`."""
        steps = (self.rows["at_s"] - first_s) // step_s
        examples, groups = combine(self.rows["key"], steps - steps.min(initial=2**62))
        rows = self.rows.take(examples)
        rows["at_s"] = first_s + steps[examples] * step_s
        rows["weight"] = np.bincount(groups, self.rows["weight"])
        return replace(self, rows=rows)

    def during(self, times_s: range) -> Self:
        at_s = self.rows["at_s"]
        return self._where((at_s >= times_s.start) & (at_s < times_s.stop))

    def without_minutes(self, minutes: Collection[int]) -> Self:
        return self._where(~np.isin(self.rows["at_s"] // 60, list(minutes)))

    def with_keys(self, is_kept: Sequence[bool]) -> Self:
        return self._where(np.array(is_kept, bool)[self.rows["key"]])

    def unusual(self) -> Self:
        """Keep the classes in which some spans differ from their kind, or may not have succeeded."""
        classes = {
            (each.view, each.spans)
            for each in self.keys
            if each.work is not each.spans.usual_work
        }
        return self.with_keys(
            [
                each.outcome is not Outcome.SUCCEEDED
                or each.may_hide_failure
                or (each.view, each.spans) in classes
                for each in self.keys
            ]
        )

    def pack(self) -> Packed:
        columns = self.rows.view(np.uint8).reshape(-1, _ROW.itemsize).T
        return Packed(columns.tobytes(), self.keys)

    @classmethod
    def unpack(cls, packed: Packed) -> Self:
        columns = np.frombuffer(packed.columns, np.uint8).reshape(_ROW.itemsize, -1)
        return cls(columns.T.ravel().view(_ROW), packed.keys)

    def _where(self, is_kept: Array) -> Self:
        """Select rows, and drop the other keys, which may have deleted text."""
        rows = self.rows.compress(is_kept)
        is_used = np.bincount(rows["key"], minlength=len(self.keys)) > 0
        rows["key"] = (is_used.cumsum() - 1)[rows["key"]]
        keys = [self.keys[code] for code in np.flatnonzero(is_used).tolist()]
        return replace(self, rows=rows, keys=keys)


def _sampled_with_operations(spans: Spans, requests: RequestColumns) -> Array:
    """Return a mask of the sampled traces in which a request carries an operation."""
    is_sampled = np.asarray(spans.rows["weight"] != 1)
    if not is_sampled.any():
        return is_sampled
    traces = spans.rows["trace_low"]
    is_carried = (spans.column("role") == Role.OPERATION) & ~requests.is_entry
    return np.asarray(is_sampled & np.isin(traces, traces[is_carried]))


def _overruns_ns(
    spans: Spans, requests: RequestColumns, at: Array, views: Array
) -> Array:
    """Return `Key.span_ns` and `Key.request_ns` for the spans `at`."""
    overruns_ns = np.zeros((2, len(at)), np.int64)
    is_overrun = requests.is_abandoned[at] & (views == View.ENDPOINT)
    operations = at[is_overrun]
    times_s = spans.rows["time_s"][np.stack([operations, requests.entries[operations]])]
    mantissas, exponents = np.frexp(np.round(times_s * NS_PER_S))
    leading = np.floor(np.ldexp(mantissas, _DURATION_BITS))
    overruns_ns[:, is_overrun] = np.ldexp(leading, exponents - _DURATION_BITS)
    return overruns_ns


def _ranks(values: Array) -> Array:
    """Replace values by small numbers, so that their combinations cannot overflow."""
    return np.unique(values, return_inverse=True)[1] if values.any() else values


def _of_spans(
    spans: Spans,
    requests: RequestColumns,
    entries: Array,
    view: View,
    names: dict[str, int],
) -> Array:
    """Return the index, view, name, kind, status, work and outcome of possible requests."""
    standing = entries if view is View.SERVICE else requests.naming[entries]
    work = np.full(len(spans.rows), Work.BACKGROUND)
    work[standing] = requests.work[entries]
    outcome = np.full(len(spans.rows), Outcome.SUCCEEDED)
    outcome[standing] = requests.outcome[entries]
    name = encode((each.name for each in spans.shapes), names)[spans.rows["shape"]]
    kind = spans.column("recorded_kind")
    at = np.flatnonzero(np.isin(kind, _RECEIVERS) | np.isin(name, name[standing]))
    columns = name, kind, spans.rows["has_error_status"], work, outcome
    return np.array([at, np.full(len(at), view), *(each[at] for each in columns)], int)


def _of_calls(
    spans: Spans,
    requests: RequestColumns,
    entries: Array,
    is_uncertain: Array,
    names: dict[str, int],
) -> Array:
    """Like `_of_spans`, for the calls whose server rejected them or may hide a failure."""
    kind = spans.column("recorded_kind")
    at = entries[requests.has_parent[entries] & (kind[entries] == Kind.SERVER)]
    is_marked = spans.rows["has_error_status"]
    has_error_status = is_marked | (is_marked & (kind == Kind.CLIENT))[requests.parents]
    is_unusual = (requests.outcome != Outcome.SUCCEEDED) | (
        is_uncertain & ~has_error_status
    )
    at = at[is_unusual[at]]
    callers = encode(
        (qualified_name(e.name, e.namespace) for e in spans.origins), names
    )
    name = callers[spans.rows["origin"][requests.parents]]
    columns = name, kind, has_error_status, requests.work, requests.outcome
    return np.array(
        [at, np.full(len(at), View.CALL), *(each[at] for each in columns)], int
    )
