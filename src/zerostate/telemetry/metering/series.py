"""The cumulative value of an instrument for one set of attributes, and its OTLP encoding.

Field numbers follow ``metrics.proto``. No function is called between the accesses to a
series, so with the GIL no thread switch, signal handler or finaliser intervenes.
"""

import sys
from _thread import RLock
from bisect import bisect_left
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from math import inf
from struct import pack
from time import time_ns
from typing import Final, NamedTuple, TypeVar, cast, final

from opentelemetry.util.types import AnyValue
from typing_extensions import override

from zerostate.telemetry.recorder.wire import delimited, key_values, text_bytes

_INT64: Final = range(-(1 << 63), 1 << 63)
_CUMULATIVE: Final = b"\x10\x02"
_HAS_GIL: Final[bool] = getattr(sys, "_is_gil_enabled", lambda: True)()

_Method = TypeVar("_Method", bound=Callable[..., object])


def _atomic(method: _Method) -> _Method:
    """Make a method of a series hold its lock, unless the GIL suffices.

    Since Python 3.14, a signal handler can run right after a lock is acquired, and that
    of SIGTERM collects the metrics. The lock is therefore re-entrant.
    """

    def locked(self: "InstrumentSeries", *args: object) -> object:
        with self.lock:
            return method(self, *args)

    return method if _HAS_GIL else cast("_Method", locked)


class InstrumentSeries:
    """A sum. Its subclasses aggregate in other ways."""

    __slots__ = ("attributes", "lock", "start_ns", "value")

    def __init__(self, attributes: Mapping[str, AnyValue]) -> None:
        # eventlet warns about each re-entrant lock that it cannot replace.
        self.lock: Final = nullcontext() if _HAS_GIL else RLock()
        self.attributes: Final = attributes
        self.start_ns = time_ns()
        self.value: float = 0

    @_atomic
    def update(self, amount: float) -> None:
        self.value += amount

    def point(self, attributes: Mapping[str, AnyValue], now_ns: int) -> bytes:
        """Return the ``data_points`` field, with the redacted `attributes`."""
        return number_point(self.value, attributes, self.start_ns, now_ns)


@final
class LastValue(InstrumentSeries):
    __slots__ = ()

    @override
    def update(self, amount: float) -> None:
        self.value = amount

    @override
    def point(self, attributes: Mapping[str, AnyValue], now_ns: int) -> bytes:
        return number_point(self.value, attributes, 0, now_ns)


@final
class Buckets(InstrumentSeries):
    """A histogram, whose `value` is the sum of its measurements."""

    __slots__ = ("_bounds", "_counts", "_max", "_min")

    def __init__(
        self, bounds: tuple[float, ...], attributes: Mapping[str, AnyValue]
    ) -> None:
        super().__init__(attributes)
        self._bounds: Final = bounds
        self._counts: Final = [0] * (len(bounds) + 1)
        self._min, self._max = inf, -inf

    @override
    @_atomic
    def update(self, amount: float) -> None:
        index = bisect_left(self._bounds, amount)
        self._counts[index] += 1
        self.value += amount
        if amount < self._min:  # noqa: PLR1730  # `min` would be a call
            self._min = amount
        if amount > self._max:  # noqa: PLR1730  # likewise
            self._max = amount

    @override
    @_atomic
    def point(self, attributes: Mapping[str, AnyValue], now_ns: int) -> bytes:
        counts: list[int] = []
        counts += self._counts  # a new list could start the garbage collector
        total, lowest, highest = self.value, self._min, self._max
        body = (
            _times(self.start_ns, now_ns)
            + pack("<BQBd", 0x21, sum(counts), 0x29, total)
            + delimited(b"\x32", pack(f"<{len(counts)}Q", *counts))
            + delimited(b"\x3a", pack(f"<{len(self._bounds)}d", *self._bounds))
            + key_values(b"\x4a", attributes)
            + pack("<BdBd", 0x59, lowest, 0x61, highest)
        )
        return delimited(b"\x0a", body)


def number_point(
    value: float, attributes: Mapping[str, AnyValue], start_ns: int, now_ns: int
) -> bytes:
    """Return the ``data_points`` field of a sum or a gauge."""
    is_integer = isinstance(value, int) and value in _INT64
    number = pack("<Bq", 0x31, value) if is_integer else pack("<Bd", 0x21, value)
    body = _times(start_ns, now_ns) + number + key_values(b"\x3a", attributes)
    return delimited(b"\x0a", body)


def _times(start_ns: int, now_ns: int) -> bytes:
    return pack("<BQBQ", 0x11, start_ns, 0x19, now_ns)


def gauge_field(points: bytes) -> bytes:
    return delimited(b"\x2a", points)


def sum_field(points: bytes) -> bytes:
    return delimited(b"\x3a", points + _CUMULATIVE)


def monotonic_sum_field(points: bytes) -> bytes:
    return delimited(b"\x3a", points + _CUMULATIVE + b"\x18\x01")


def histogram_field(points: bytes) -> bytes:
    return delimited(b"\x4a", points + _CUMULATIVE)


class MeterScope(NamedTuple):
    name: str
    version: str = ""
    schema_url: str = ""
    attributes: bytes = b""
    """The encoded ``InstrumentationScope.attributes``."""


def metric_field(
    scope: MeterScope, name: str, unit: str, description: str, data: bytes
) -> bytes:
    """Return one metric as a ``ResourceMetrics.scope_metrics`` field."""
    meter = (
        _text(b"\x0a", scope.name) + _text(b"\x12", scope.version) + scope.attributes
    )
    metric = _text(b"\x0a", name) + _text(b"\x12", description) + _text(b"\x1a", unit)
    body = delimited(b"\x0a", meter) + delimited(b"\x12", metric + data)
    return delimited(b"\x12", body + _text(b"\x1a", scope.schema_url))


def _text(tag: bytes, text: str) -> bytes:
    return delimited(tag, text_bytes(text)) if text else b""
