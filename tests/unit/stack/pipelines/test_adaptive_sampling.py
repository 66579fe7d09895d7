import os

import pytest

from kit.stack.client import AppClient
from kit.stack.pipelines import request
from zerostate.stack.api.jaeger.remote_sampling import sampling_app
from zerostate.stack.otlp import Resource, Span
from zerostate.stack.pipelines.adaptive_sampling import AdaptiveSampling
from zerostate.stack.pipelines.extensions.remote_sampling import AdaptiveSettings
from zerostate.stack.pipelines.settings import Duration
from zerostate.telemetry.sampling.strategy import parse_strategy
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S

SHOP = Resource((("service.name", "shop"),))


def roots(count: int, name: str = "buy", trace_state: str = "") -> bytes:
    """Return a request with roots, and a child that is none."""
    spans = [
        Span(os.urandom(16), os.urandom(8), name=name, trace_state=trace_state)
        for _ in range(count)
    ]
    child = Span(os.urandom(16), os.urandom(8), os.urandom(8), name="child")
    return request(*spans, child, resource=SHOP)


class Watching:
    """The computation, with time of its own."""

    def __init__(self, **settings: float) -> None:
        self.clock = FakeClock()
        self.clock.advance(100)
        given = {"calculation_interval": Duration(10 * NS_PER_S)} | settings
        self.sampling = AdaptiveSampling(AdaptiveSettings(**given), self.clock)

    def pass_time(self, seconds: int, *requests: bytes) -> None:
        """Let the same requests come every second."""
        for _ in range(seconds):
            for one in requests:
                self.sampling.watch(one)
            self.clock.advance(1)

    def shares(self, service: str = "shop") -> dict[str, float]:
        """Return the share of each operation."""
        found = self.sampling.strategy(service)["operationSampling"]
        return {
            one["operation"]: one["probabilisticSampling"]["samplingRate"]
            for one in found["perOperationStrategies"]
        }


def test_each_operation_gets_the_share_that_the_target_allows() -> None:
    watching = Watching(target_samples_per_second=2)
    watching.pass_time(30, roots(20), roots(1, "refund"))
    shares = watching.shares()
    assert shares == {"buy": pytest.approx(0.1, rel=0.15), "refund": 1.0}
    assert watching.shares("other") == {}
    watching.pass_time(50, roots(5, trace_state="ot=th:0"))
    assert watching.shares()["buy"] == pytest.approx(0.4, rel=0.15)


def test_traces_count_for_those_that_a_sampler_left_out() -> None:
    # A threshold of 0xc is a share of a quarter.
    watching = Watching()
    watching.pass_time(30, roots(5, trace_state="a=1,ot=rv:1;th:c"))
    assert watching.shares()["buy"] == pytest.approx(0.05, rel=0.15)


def test_samplers_that_write_down_nothing_did_what_they_were_told() -> None:
    watching = Watching()
    watching.pass_time(50, roots(10))
    assert watching.shares()["buy"] == pytest.approx(0.1, rel=0.15)
    # Now one a second comes instead of ten.
    watching.pass_time(50, roots(1))
    assert watching.shares()["buy"] == pytest.approx(0.1, rel=0.15)


def test_of_many_requests_a_few_stand_for_all() -> None:
    watching = Watching()
    watching.pass_time(20, *[roots(1)] * 100)
    assert watching.shares()["buy"] == pytest.approx(1 / 100, rel=0.15)


def test_services_ask_as_in_jaeger() -> None:
    watching = Watching(initial_sampling_probability=0.5)
    watching.pass_time(10, roots(10))

    client = AppClient(sampling_app(watching.sampling))
    for path in ("/sampling", "/api/sampling"):
        found = client.get(path, params={"service": "shop"})
        assert found.json()["strategyType"] == "PROBABILISTIC"
        strategy = parse_strategy(found.content)
        assert strategy.least_per_second == pytest.approx(1 / 60)
        assert "1 operations" in repr(strategy.sampler)
    assert client.get("/sampling").status_code == 400
