"""Instruments that aggregate like the default views of the SDK."""

import operator
import sys
from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from contextlib import suppress
from enum import Enum
from importlib import import_module
from math import isfinite
from time import time_ns
from typing import Any, Final, NamedTuple, final

from opentelemetry.util.types import AnyValue
from typing_extensions import override

from zerostate.telemetry.metering.series import InstrumentSeries
from zerostate.telemetry.recorder.attributes import clean_mapping
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.sanitising.plain_values import PLAIN_TYPES

MAX_SERIES: Final = 2000
"""The specification's cardinality limit. Further attribute sets share one series."""

_OVERFLOW: Final = {"otel.metric.overflow": True}

Attributes = Mapping[str, AnyValue]
Redact = Callable[[Attributes], Attributes]


class Aggregation(NamedTuple):
    new_series: Callable[[Attributes], InstrumentSeries]
    field: Callable[[bytes], bytes]
    """Wraps the encoded points in the ``data`` field of a metric."""
    minimum: float = -sys.float_info.max
    """Smaller measurements are ignored."""


class Instrument:
    """A synchronous instrument of any kind. Thread-safe; its measurements never raise.

    Args:
        keys: The attributes to keep; None keeps all.
    """

    def __init__(
        self,
        name: str,
        aggregation: Aggregation,
        keys: Collection[str] | None,
        once: OnceLogger,
    ) -> None:
        self._name: Final = name
        self._aggregation: Final = aggregation
        self._minimum: Final = aggregation.minimum
        self._keys: Final = keys
        self._once: Final = once
        self._series: dict[str, InstrumentSeries] = {}
        self._by_spelling: dict[tuple[object, ...], InstrumentSeries] = {}
        """A cache of `_series`, by the attributes as the caller has ordered them."""

    def reset(self) -> None:
        """Forget all measurements."""
        self._series, self._by_spelling = {}, {}

    def add(
        self,
        amount: float,
        attributes: Attributes | None = None,
        _context: object = None,
    ) -> None:
        try:
            if type(amount) is not int and type(amount) is not float:
                amount = _number(amount)
            if not (isfinite(amount) and amount >= self._minimum):
                self._ignore(amount)
                return
            spelling: tuple[object, ...] = ()
            try:
                if attributes is not None:
                    # With the types, because 1, 1.0 and True are equal.
                    values = attributes.values()
                    spelling = (*attributes, *values, *map(type, values))
                series = self._by_spelling[spelling]
            except (KeyError, TypeError, AttributeError):  # new, or not hashable
                self._add_uncached(amount, attributes, spelling)
            else:
                series.update(amount)
        except Exception:  # noqa: BLE001  # not a number; logged
            self._ignore(type(amount))

    record = set = add

    def _ignore(self, amount: object) -> None:
        self._once.warn(
            self._name,
            "telemetry: the metric %s ignores the invalid measurement %r",
            self._name,
            amount,
        )

    def _add_uncached(
        self, amount: float, attributes: Attributes | None, spelling: tuple[object, ...]
    ) -> None:
        cleaned, _ = clean_mapping(attributes, sys.maxsize, None)
        if self._keys is not None:
            cleaned = {key: cleaned[key] for key in cleaned if key in self._keys}
        identity = _identity(cleaned)
        if identity not in self._series and len(self._series) >= MAX_SERIES:
            cleaned, identity = dict(_OVERFLOW), _identity(_OVERFLOW)
        series = self._series.get(identity)
        if series is None:
            # Updated first, so that an export never finds it without a measurement.
            created = self._aggregation.new_series(cleaned)
            created.update(amount)
            series = self._series.setdefault(identity, created)
            if series is not created:
                series.update(amount)
        else:
            series.update(amount)
        if (spelling or not cleaned) and _is_cacheable(spelling):
            if len(self._by_spelling) > MAX_SERIES:
                self._by_spelling.clear()
            self._by_spelling[spelling] = series

    def collect(self, redact: Redact) -> bytes:
        """Return the ``data`` field of the metric, which is empty without measurements."""
        all_series = self._series.copy().values()
        now_ns = time_ns()
        points = [each.point(redact(each.attributes), now_ns) for each in all_series]
        return self._aggregation.field(b"".join(points)) if points else b""


@final
class ObservableInstrument(Instrument):
    """An instrument whose callbacks report all of its values at each collection."""

    _callbacks: Iterable[Callable[[object], Iterable[Any]]] = ()
    _start_ns = 0

    def observe(self, callbacks: Iterable[Any]) -> None:
        """Set the callbacks, which are functions or generators."""
        self._callbacks = [
            _resumer(callback) if isinstance(callback, Generator) else callback
            for callback in callbacks
        ]
        self.reset()

    @override
    def reset(self) -> None:
        super().reset()
        self._start_ns = time_ns()

    @override
    def collect(self, redact: Redact) -> bytes:
        # A separate instrument, because a flush may collect at the same time.
        observed = Instrument(self._name, self._aggregation, self._keys, self._once)
        options = import_module("opentelemetry.metrics").CallbackOptions()
        for callback in self._callbacks:
            try:
                for observation in callback(options):
                    observed.add(observation.value, observation.attributes)
            except Exception as error:  # noqa: BLE001  # the program's code; logged
                message = "telemetry: a callback of the metric %s failed"
                self._once.failed(error, self._name, message, self._name)
        for series in observed._series.values():  # noqa: SLF001  # the base class
            series.start_ns = self._start_ns
        return observed.collect(redact)


def _is_cacheable(spelling: tuple[object, ...]) -> bool:
    # Other objects could change, or be equal although their elements differ in type.
    count = len(spelling) // 3
    keys, values = spelling[:count], spelling[count : 2 * count]
    return all(type(key) is str for key in keys) and all(
        type(value) in PLAIN_TYPES or isinstance(value, Enum | None) for value in values
    )


def _resumer(generator: Generator[Any, Any]) -> Callable[[object], Any]:
    next(generator)

    def resume(options: object) -> object:
        with suppress(StopIteration):
            return generator.send(options)
        return ()

    return resume


def _number(amount: Any) -> float:  # noqa: ANN401  # such as a boolean, or a number of NumPy
    if hasattr(amount, "__index__"):
        return int(operator.index(amount))
    return float(amount.__float__())


def _identity(value: AnyValue) -> str:
    """Return a string that depends on the types of values, but not on the order of keys."""
    if isinstance(value, dict):
        return repr({key: _identity(value[key]) for key in sorted(value)})
    if isinstance(value, tuple):
        return repr([_identity(item) for item in value])
    return repr(value)
