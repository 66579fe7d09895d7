"""The meters to which the API's proxy instruments are bound."""

import functools
import itertools
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from logging import Logger
from math import isfinite
from typing import Final, NamedTuple, final

from opentelemetry.util.types import AnyValue

from zerostate.telemetry.metering.instruments import (
    Aggregation,
    Instrument,
    ObservableInstrument,
    Redact,
)
from zerostate.telemetry.metering.series import (
    Buckets,
    InstrumentSeries,
    LastValue,
    MeterScope,
    gauge_field,
    histogram_field,
    metric_field,
    monotonic_sum_field,
    sum_field,
)
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.recorder.wire import key_values

_DEFAULT_BOUNDS: Final = (
    *(0, 5, 10, 25, 50, 75, 100, 250, 500, 750),
    *(1000, 2500, 5000, 7500, 10_000),
)
"""Those of the specification ("Explicit Bucket Histogram Aggregation")."""

_NAME: Final = re.compile(r"[A-Za-z][\w./-]{0,254}", re.ASCII)
_MAX_UNIT_CHARS: Final = 63

_SUM: Final = Aggregation(InstrumentSeries, sum_field)
_MONOTONIC_SUM: Final = Aggregation(InstrumentSeries, monotonic_sum_field)
_GAUGE: Final = Aggregation(LastValue, gauge_field)
_AGGREGATIONS: Final = {
    "counter": _MONOTONIC_SUM._replace(minimum=0),
    "up_down_counter": _SUM,
    "gauge": _GAUGE,
    "observable_counter": _MONOTONIC_SUM,
    "observable_up_down_counter": _SUM,
    "observable_gauge": _GAUGE,
}


class _Identity(NamedTuple):
    """The fields that distinguish instruments. Equal instruments share their series."""

    scope: MeterScope
    kind: str
    name: str
    unit: str
    description: str


@final
class Meters:
    """The instruments of all meters of a process."""

    def __init__(self, logger: Logger) -> None:
        self.once: Final = OnceLogger(logger)
        self.instruments: Final[dict[_Identity, Instrument]] = {}

    def get_meter(
        self,
        name: str,
        version: str | None = None,
        schema_url: str | None = None,
        attributes: Mapping[str, AnyValue] | None = None,
    ) -> "Meter":
        """Return a meter; `attributes` must already be redacted."""
        if not name:
            raise ValueError("the name of a meter must not be empty")
        encoded = key_values(b"\x1a", dict(sorted((attributes or {}).items())))
        scope = MeterScope(str(name), str(version or ""), schema_url or "", encoded)
        return Meter(self, scope)

    @property
    def has_callbacks(self) -> bool:
        instruments = self.instruments.copy().values()
        return any(isinstance(each, ObservableInstrument) for each in instruments)

    def reset(self) -> None:
        """Forget all measurements."""
        for instrument in self.instruments.values():
            instrument.reset()

    def collect(self, redact: Redact) -> Iterator[bytes]:
        """Yield each metric as a ``ResourceMetrics.scope_metrics`` field."""
        for each, instrument in self.instruments.copy().items():
            if data := instrument.collect(redact):
                yield metric_field(
                    each.scope, each.name, each.unit, each.description, data
                )


@final
class Meter:
    """A meter, whose methods raise `ValueError` for an invalid name, unit or bound."""

    def __init__(self, meters: Meters, scope: MeterScope) -> None:
        self._meters, self._scope = meters, scope

    def _create(
        self,
        kind: str,
        name: str,
        unit: str | None = "",
        description: str | None = "",
        *,
        explicit_bucket_boundaries_advisory: object = None,
        _attributes_advisory: object = None,
        callbacks: Iterable[object] | None = None,
        **_later_advisories: object,
    ) -> Instrument:
        unit = unit or ""
        _validate(name, unit)
        identity = _Identity(
            self._scope,
            kind,
            name.lower(),
            unit,
            str(description or ""),
        )
        if known := self._meters.instruments.get(identity):
            return known
        if kind == "histogram":
            bounds = _bounds(explicit_bucket_boundaries_advisory)
            new_series = functools.partial(Buckets, bounds)
            aggregation = Aggregation(new_series, histogram_field, minimum=0)
        else:
            aggregation = _AGGREGATIONS[kind]
        arguments = name, aggregation, _keys(_attributes_advisory), self._meters.once
        if callbacks is None:
            instrument = Instrument(*arguments)
        else:
            instrument = ObservableInstrument(*arguments)
            instrument.observe(callbacks)
        return self._meters.instruments.setdefault(identity, instrument)

    def _create_observable(
        self,
        kind: str,
        name: str,
        callbacks: Iterable[object] | None = None,
        unit: str | None = "",
        description: str | None = "",
        **advisories: object,
    ) -> Instrument:
        return self._create(
            kind, name, unit, description, callbacks=callbacks or (), **advisories
        )

    create_counter = functools.partialmethod(_create, "counter")
    create_up_down_counter = functools.partialmethod(_create, "up_down_counter")
    create_gauge = functools.partialmethod(_create, "gauge")
    create_histogram = functools.partialmethod(_create, "histogram")
    create_observable_counter = functools.partialmethod(
        _create_observable, "observable_counter"
    )
    create_observable_up_down_counter = functools.partialmethod(
        _create_observable, "observable_up_down_counter"
    )
    create_observable_gauge = functools.partialmethod(
        _create_observable, "observable_gauge"
    )


def _validate(name: str, unit: str) -> None:
    if not _NAME.fullmatch(name):
        raise ValueError(
            f"the name {name!r} must start with a letter, and have at most 255"
            " ASCII letters, digits and characters of '_./-'"
        )
    if not unit.isascii() or len(unit) > _MAX_UNIT_CHARS:
        raise ValueError(
            f"the unit {unit!r} must have at most {_MAX_UNIT_CHARS} ASCII characters"
        )


def _bounds(advisory: object) -> tuple[float, ...]:
    if not isinstance(advisory, Sequence) or not all(
        isinstance(bound, int | float) for bound in advisory
    ):
        return _DEFAULT_BOUNDS
    bounds = tuple(advisory)
    is_increasing = all(low < high for low, high in itertools.pairwise(bounds))
    if not (is_increasing and all(map(isfinite, bounds))):
        raise ValueError(f"the bounds {bounds} must be finite and increasing")
    return bounds


def _keys(advisory: object) -> frozenset[str] | None:
    if not isinstance(advisory, Sequence) or isinstance(advisory, str):
        return None
    return frozenset(advisory) if all(isinstance(k, str) for k in advisory) else None
