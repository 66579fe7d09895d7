"""How much each operation should be sampled, computed from the traces that arrive."""

import math
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, final

from zerostate.clock import Clock, SystemClock
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import service_name
from zerostate.stack.pipelines.extensions.remote_sampling import AdaptiveSettings
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.units import NS_PER_S

READ_PER_S: Final = 10
"""Requests that are looked at each second: some 10 ms of work. The others count as if they
were like these."""

MAX_OPERATIONS: Final = 10_000
"""Operations with a rate of their own, of all services."""

_THRESHOLD: Final = re.compile(r"(?:^|,)\s*ot=(?:[^,]*;)?th:([0-9a-f]{1,14})")
"""Which traces a sampler left out (OpenTelemetry's probability sampling)."""

_THRESHOLD_DIGITS: Final = 14


@dataclass(slots=True)
class _Rate:
    """Traces of one operation, of which older ones count less and less."""

    began_ns: int
    count: float = 0.0
    at_ns: int = 0


@final
class AdaptiveSampling:
    """Watches requests, and tells each service how much to sample."""

    def __init__(
        self,
        settings: AdaptiveSettings,
        clock: Clock | None = None,
        redact: Callable[[str], str] = str,
    ) -> None:
        """Begin empty; operations whose names `redact` changes are never reported."""
        self._redact = redact
        self._settings = settings
        self._clock = clock or SystemClock()
        self._interval_s = settings.calculation_interval / NS_PER_S
        self._rates: dict[tuple[str, str], _Rate] = {}
        self._told: dict[tuple[str, str], float] = {}
        self._second = 0
        self._came = 0
        self._step = 1

    def watch(self, body: bytes) -> None:
        """Look at an ``ExportTraceServiceRequest`` that was taken, if its turn has come."""
        second = self._clock.monotonic_ns() // NS_PER_S
        if second != self._second:
            self._step = max(1, self._came // READ_PER_S)
            self._second, self._came = second, 0
        self._came += 1
        if self._came % self._step == 0 and self._came // self._step <= 2 * READ_PER_S:
            try:
                spans, _ = SpanBatch.decode(body)
            except OtlpDecodeError:
                return
            if spans is not None:
                for service, operation, count in self._roots(spans):
                    self._add(service, operation, count * self._step)

    def strategy(self, service: str) -> dict[str, object]:
        """Return what Jaeger answers a service: a ``SamplingStrategyResponse`` as JSON."""
        initial = self._settings.initial_sampling_probability
        strategies: list[dict[str, object]] = []
        for key in sorted(one for one in self._rates if one[0] == service):
            share = self._probability(self._rates[key])
            self._told[key] = share
            strategies.append(
                {
                    "operation": key[1],
                    "probabilisticSampling": {"samplingRate": share},
                }
            )
        return {
            "strategyType": "PROBABILISTIC",
            "probabilisticSampling": {"samplingRate": initial},
            "operationSampling": {
                "defaultSamplingProbability": initial,
                "defaultLowerBoundTracesPerSecond": self._settings.min_samples_per_second,
                "perOperationStrategies": strategies,
            },
        }

    def _roots(self, spans: SpanBatch) -> Iterator[tuple[str, str, float]]:
        """Yield service and operation of each root, and how many traces it stands for."""
        roots = spans.where(spans.spans.parent_id == spans.columns.zeros)
        if not len(roots):
            return
        services, names = roots.of_resource(service_name), roots.names()
        states = roots.texts("trace_state", "trace_state_end")
        for service, name, state in zip(
            services.numbers.tolist(),
            names.numbers.tolist(),
            states.numbers.tolist(),
            strict=True,
        ):
            key = str(services.distinct[service]), str(names.distinct[name])
            # Other samplers than OpenTelemetry's newest do not write down what they did.
            share = _share(str(states.distinct[state])) or self._told.get(key, 1.0)
            yield *key, 1 / share

    def _add(self, service: str, operation: str, count: float) -> None:
        now_ns = self._clock.monotonic_ns()
        rate = self._rates.get((service, operation))
        if rate is None:
            if self._redact(operation) != operation:
                return
            if len(self._rates) >= MAX_OPERATIONS:
                self._forget(now_ns)
            if len(self._rates) >= MAX_OPERATIONS:
                return
            rate = self._rates[service, operation] = _Rate(now_ns, at_ns=now_ns)
        rate.count = self._left(rate, now_ns) + count
        rate.at_ns = now_ns

    def _left(self, rate: _Rate, now_ns: int) -> float:
        elapsed_s = (now_ns - rate.at_ns) / NS_PER_S
        return rate.count * math.exp(-elapsed_s / self._interval_s)

    def _forget(self, now_ns: int) -> None:
        """Forget operations with hardly a trace lately."""
        for key in [k for k, one in self._rates.items() if self._left(one, now_ns) < 1]:
            del self._rates[key]
            self._told.pop(key, None)

    def _probability(self, rate: _Rate) -> float:
        now_ns = self._clock.monotonic_ns()
        age_s = max((now_ns - rate.began_ns) / NS_PER_S, 1.0)
        window_s = self._interval_s * -math.expm1(-age_s / self._interval_s)
        per_second = self._left(rate, now_ns) / window_s
        wanted = self._settings.target_samples_per_second
        share = wanted / per_second if per_second > wanted else 1.0
        return max(share, self._settings.min_sampling_probability)


def _share(trace_state: str) -> float | None:
    """Return the share of traces that a sampler kept, if the tracestate says it."""
    found = _THRESHOLD.search(trace_state)
    if found is None:
        return None
    threshold = int(found[1].ljust(_THRESHOLD_DIGITS, "0"), 16)
    return 1 - threshold / 16**_THRESHOLD_DIGITS
