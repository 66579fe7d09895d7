"""Charts of simulated processes that export through the real SDK, compared with the truth.

Each process works at a constant rate, so the true increase of any step is known exactly.
"""

import asyncio
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count
from math import inf
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from opentelemetry.exporter.otlp.proto.common.metrics_encoder import encode_metrics
from opentelemetry.metrics import Observation
from opentelemetry.sdk.metrics import Counter, Histogram, MeterProvider
from opentelemetry.sdk.metrics.export import (
    AggregationTemporality,
    InMemoryMetricReader,
)
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation
from opentelemetry.sdk.resources import Resource
from pytest import approx  # noqa: PT013 - used in most assertions

from contract.conftest import clickhouse_addresses  # noqa: F401 - a fixture
from kit.stack.metrics import T0_S, metrics_api
from zerostate.stack.store import DurableStore

OBSERVATIONS = 4
"""Per process and export interval."""

SERVICES = (f"shop-{number}" for number in count())


@dataclass(frozen=True)
class Process:
    """A process that exports after each of its intervals. Times are in intervals.

    Attributes:
        deliveries: How often each export arrives; 0 is a gap, and 2 a retry.
        value: Its increase per interval, its level, and each of its observations.
    """

    host: str
    start: float
    deliveries: list[int]
    value: int
    is_delta: bool
    is_exponential: bool

    @property
    def end(self):
        return self.start + len(self.deliveries)

    def share(self, low, high):
        return max(0, min(high, self.end) - max(low, self.start))


@st.composite
def fleets(draw):
    """Draw processes that run one after another or at the same time, on one or two hosts."""
    fleet = []
    for number in range(draw(st.integers(1, 4))):
        is_delta = draw(st.booleans())
        # A lost delta is lost for good; a cumulative point also covers the gap before it.
        middle = st.lists(st.integers(int(is_delta), 2), max_size=8)
        is_restart = fleet and draw(st.booleans())
        start = fleet[-1].end if is_restart else draw(st.integers(0, 12)) / 4
        fleet.append(
            Process(
                host=draw(st.sampled_from("ab")),
                start=start + (number + 1) / 128,
                deliveries=[draw(st.integers(1, 2)), 1, *draw(middle), 1],
                value=draw(st.sampled_from([1, 3, 40, 700])),
                is_delta=is_delta,
                is_exponential=draw(st.booleans()),
            )
        )
    return fleet


def exports(service, process, interval_s):
    """Run `process` in simulated time, and return the requests that arrive."""
    deltas = dict.fromkeys((Counter, Histogram), AggregationTemporality.DELTA)
    exponential = {Histogram: ExponentialBucketHistogramAggregation()}
    now = SimpleNamespace(intervals=process.start)

    def time_ns():
        return T0_S * 10**9 + round(now.intervals * interval_s * 10**9)

    with ExitStack() as stack:
        for name, module in list(sys.modules.items()):
            if name.startswith("opentelemetry.sdk.metrics") and hasattr(
                module, "time_ns"
            ):
                stack.enter_context(patch.object(module, "time_ns", time_ns))
        reader = InMemoryMetricReader(
            deltas if process.is_delta else None,
            exponential if process.is_exponential else None,
        )
        resource = Resource({"service.name": service, "host.name": process.host})
        provider = MeterProvider([reader], resource, shutdown_on_exit=False)
        stack.callback(provider.shutdown)
        meter = provider.get_meter("simulation")
        counter, histogram = (
            meter.create_counter("work"),
            meter.create_histogram("size"),
        )
        meter.create_up_down_counter("held").add(process.value)
        meter.create_observable_gauge("level", [lambda _: [Observation(process.value)]])
        bodies = []
        for deliveries in process.deliveries:
            counter.add(process.value)
            for _ in range(OBSERVATIONS):
                histogram.record(process.value)
            now.intervals += 1
            request = encode_metrics(reader.get_metrics_data())
            bodies += [request.SerializeToString()] * deliveries
    return bodies


@pytest.fixture(
    scope="module",
    params=["segments", pytest.param("clickhouse", marks=pytest.mark.slow)],
)
def stack(request, tmp_path_factory):
    async def open_store():
        if request.param == "segments":
            return DurableStore.open(tmp_path_factory.mktemp("data"))
        from zerostate.stack.store.clickhouse.store import ClickHouseStore

        return ClickHouseStore.open(address, keep_s=inf, create_views=False)

    if request.param == "clickhouse":
        address = request.getfixturevalue("clickhouse_addresses")()
    with asyncio.Runner() as runner:
        store = runner.run(open_store())
        yield SimpleNamespace(run=runner.run, store=store, api=metrics_api(store))
        runner.run(store.aclose())


def assert_rates(fleet, low, high, work, size):
    shares = [(process, process.share(low, high)) for process in fleet]
    total = sum(process.value * share for process, share in shares)
    observed = sum(share for _, share in shares) * OBSERVATIONS
    assert (work.get("increase") or 0) == approx(total)
    assert (size.get("count") or 0) == approx(observed)
    if observed:
        mean = total * OBSERVATIONS / observed
        values = [process.value for process, share in shares if share]
        assert size["avg"] == approx(mean)
        for percent in (50, 90, 95, 99):
            # Markov's inequality.
            highest = min(max(values), mean * 100 / (100 - percent))
            assert min(values) - 1e-6 <= size[f"p{percent}"] <= highest + 1e-6


def assert_levels(fleet, low, high, statistics):
    """Check a step against the processes that surely, or possibly, have a valid sample."""
    possible = [p.value for p in fleet if p.start + 1 <= high and p.end + 2 > low]
    certain = [
        p.value
        for p in fleet
        if p.start + 1 <= low and p.end >= high and all(p.deliveries)
    ]
    assert sum(certain) <= (statistics.get("sum") or 0) <= sum(possible)
    assert (
        max(certain, default=0)
        <= (statistics.get("max") or 0)
        <= max(possible, default=0)
    )


# An example takes too long for shrinking: about 2 s of CPU time with ClickHouse.
# The timeout is for 500 examples, which only `BUDGET_S=0` runs.
@pytest.mark.timeout(3600)
@settings(phases=[Phase.generate], report_multiple_bugs=False)
@given(
    fleet=fleets(),
    interval_s=st.sampled_from([10, 60, 900]),
    first=st.integers(-2, 8),
    step=st.sampled_from([0.5, 1, 3]),
    step_count=st.integers(1, 12),
)
def test_charts_equal_the_truth(stack, *, fleet, interval_s, first, step, step_count):
    service = next(SERVICES)
    bodies = [
        body for process in fleet for body in exports(service, process, interval_s)
    ]
    stack.run(stack.store.metrics.write_protobuf(b"".join(reversed(bodies))))

    def chart(name):
        body = stack.run(
            stack.api.chart(
                service=service,
                name=name,
                start=T0_S + first * interval_s,
                end=T0_S + round((first + step * step_count) * interval_s),
                step=f"{round(step * interval_s)}s",
            )
        )
        values = body["groups"][0]["values"] if body["groups"] else {}
        return [
            {key: line[i] for key, line in values.items()} for i in range(step_count)
        ]

    work, size, held = map(chart, ("work", "size", "held"))
    # Gauges have no start time by which to tell concurrent processes apart.
    has_distinct_hosts = len({process.host for process in fleet}) == len(fleet)
    level = chart("level") if has_distinct_hosts else held
    for index in range(step_count):
        low, high = first + index * step, first + (index + 1) * step
        assert_rates(fleet, low, high, work[index], size[index])
        assert_levels(fleet, low, high, held[index])
        assert_levels(fleet, low, high, level[index])
