"""The aggregation of metrics, compared with that of the SDK's meter provider."""

import logging
import random
import sys
from decimal import Decimal
from http import HTTPStatus
from importlib.metadata import version

import pytest
from opentelemetry.metrics import Observation
from opentelemetry.metrics._internal import _ProxyMeter
from opentelemetry.proto.metrics.v1.metrics_pb2 import ResourceMetrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

from zerostate.telemetry.metering.instruments import MAX_SERIES
from zerostate.telemetry.metering.meters import Meters

SDK_VERSION = tuple(map(int, version("opentelemetry-sdk").split(".")[:2]))


def since(minor):
    return pytest.mark.skipif(
        (1, minor) > SDK_VERSION, reason=f"the SDK behaves so since 1.{minor}"
    )


def described(value):
    """Return a form of an attribute in which 1, 1.0 and True differ."""
    if hasattr(value, "WhichOneof"):
        kind = value.WhichOneof("value")
        value = kind and getattr(value, kind)
        value = list(value.values) if kind == "array_value" else value
    if isinstance(value, list | tuple):
        return repr([described(item) for item in value])
    return repr(value)


class Ours:
    def __init__(self):
        self.meters = Meters(logging.getLogger("tests.meters"))

    def get_meter(self, *scope, **_):
        return self.meters.get_meter(*scope)

    def metrics(self):
        encoded = b"".join(self.meters.collect(dict))
        for block in ResourceMetrics.FromString(encoded).scope_metrics:
            for metric in block.metrics:
                kind = metric.WhichOneof("data")
                yield block.scope, metric, kind, getattr(metric, kind)

    def attributes(self, point):
        return {pair.key: pair.value for pair in point.attributes}

    def value(self, point):
        return getattr(point, point.WhichOneof("value"))


class Sdk:
    def __init__(self):
        self.reader = InMemoryMetricReader()
        provider = MeterProvider([self.reader], shutdown_on_exit=False)
        self.get_meter = provider.get_meter

    def metrics(self):
        data = self.reader.get_metrics_data()
        for block in data.resource_metrics[0].scope_metrics if data else ():
            for metric in block.metrics:
                kind = type(metric.data).__name__.lower()
                yield block.scope, metric, kind, metric.data

    def attributes(self, point):
        return point.attributes

    def value(self, point):
        return point.value


def collected(provider):
    """Return every field of every point, except for its times."""
    rows = []
    for scope, metric, kind, data in provider.metrics():
        for point in data.data_points:
            assert (point.start_time_unix_nano or 0) <= point.time_unix_nano
            if kind == "histogram":
                value = [point.count, float(point.sum), point.min, point.max]
                value += [*point.bucket_counts, *point.explicit_bounds]
            else:
                value = [repr(provider.value(point))]
            attributes = provider.attributes(point).items()
            rows.append(
                (
                    (scope.name, scope.version or "", metric.name, metric.unit, kind),
                    (metric.description, getattr(data, "is_monotonic", None)),
                    int(getattr(data, "aggregation_temporality", 0)),
                    bool(point.start_time_unix_nano),
                    sorted((key, described(each)) for key, each in attributes),
                    value,
                )
            )
    return sorted(rows)


def collections_of(scenario, provider):
    """Run a generator that uses the API's proxy instruments, and collect when it yields."""

    def create(kind, *args, scope=("shop", "1.2"), **kwargs):
        proxy = getattr(_ProxyMeter(*scope), f"create_{kind}")(*args, **kwargs)
        proxy.on_meter_set(provider.get_meter(*scope))
        return proxy

    return [collected(provider) for _ in scenario(create)]


def random_measurements(create):
    chance = random.Random(1)
    updates = [
        create("counter", "Orders", "{order}", "Paid orders.").add,
        create("up_down_counter", "stock").add,
        create("histogram", "latency", "ms").record,
        create(
            "histogram", "size", explicit_bucket_boundaries_advisory=[1, 2.5]
        ).record,
    ]
    for _ in range(3):
        for _ in range(100):
            pairs = [("route", chance.choice("ab")), ("status", chance.choice([2, 5]))]
            attributes = dict(chance.sample(pairs, chance.randrange(3)))
            amount = chance.choice([-3, 0, 1, 2.5, 5, 5.25, 10_000, 10_001])
            chance.choice(updates)(amount, attributes or None)
        yield
    yield


def duplicate_instruments(create):
    create("counter", "orders").add(1)
    create("counter", "ORDERS").add(2)
    create("counter", "orders", "{order}").add(4)
    create("up_down_counter", "orders").add(8)
    create("counter", "orders", scope=("other", None)).add(16)
    create("counter", "unused")
    yield


def observations(create):
    def generated():
        yield
        yield [Observation(3, {"a": "x"}), Observation(4, {"a": "x"})]
        yield [Observation(9, {"a": "y"})]

    def failing(_):
        yield Observation(-1.5)
        raise OSError

    for kind in ("counter", "up_down_counter", "gauge"):
        create(f"observable_{kind}", kind, [failing, generated()], "By")
    create("observable_gauge", "without_callbacks")
    yield from range(3)


def gauges(create):
    load = create("gauge", "load")
    load.set(1)
    load.set(-0.5)
    load.set(7, {"core": 1})
    yield
    load.set(2)
    yield


def unusual_attributes(create):
    orders, attributes = create("counter", "orders"), {}
    for value in (1, 1.0, True, "1", b"1", None, [1], (1,), (True,), Decimal(1)) * 2:
        attributes["value"] = value
        orders.add(1, attributes)
    orders.add(1, "not a mapping")
    yield


def invalid_amounts(create):
    counter, histogram = create("up_down_counter", "a"), create("histogram", "b")
    for amount in (float("nan"), float("inf"), 2, float("-inf"), True):
        counter.add(amount)
        histogram.record(amount)
    yield


def advised_attributes(create):
    orders = create("counter", "orders", _attributes_advisory=["route"])
    for user in (1, 2, 1):
        orders.add(1, {"route": "/", "user": user})
    yield


def too_many_series(create):
    orders = create("counter", "orders")
    for user in (*range(MAX_SERIES + 3), 0, MAX_SERIES):
        orders.add(1, {"user": user})
    yield


@pytest.mark.parametrize(
    "scenario",
    [
        random_measurements,
        duplicate_instruments,
        observations,
        pytest.param(gauges, marks=since(45)),
        pytest.param(unusual_attributes, marks=since(45)),
        pytest.param(invalid_amounts, marks=since(45)),
        pytest.param(advised_attributes, marks=since(46)),
        pytest.param(too_many_series, marks=since(46)),
    ],
)
def test_meters_aggregate_like_the_sdk(scenario):
    expected = collections_of(scenario, Sdk())

    assert all(expected)
    assert collections_of(scenario, Ours()) == expected


def test_series_beyond_the_limit_share_one_overflow_series():
    (rows,) = collections_of(too_many_series, Ours())

    values = {attributes[0]: value for *_, attributes, (value,) in rows}
    assert len(values) == MAX_SERIES + 1
    assert values["otel.metric.overflow", "True"] == "4"
    assert values["user", "0"] == "2"


def test_measurement_of_any_type_never_raises(caplog):
    ours = Ours()
    counter = ours.get_meter("shop").create_counter("orders")

    for amount in ("3", None, 10**400, Decimal("1.5"), HTTPStatus.OK):
        counter.add(amount, {"status": HTTPStatus.OK})

    ((*_, attributes, value),) = collected(ours)
    assert (attributes, value) == ([("status", "200")], ["201.5"])
    assert caplog.text.count("the metric orders ignores") == 1


@pytest.mark.parametrize(
    "arguments",
    [
        {"name": "1st"},
        {"name": "a" * 256},
        {"name": "latency", "unit": "µs"},
        {"name": "latency", "explicit_bucket_boundaries_advisory": [2, 2]},
        {"name": "latency", "explicit_bucket_boundaries_advisory": [float("inf")]},
    ],
)
def test_invalid_instrument_is_rejected(arguments):
    with pytest.raises(ValueError, match="must"):
        Ours().get_meter("shop").create_histogram(**arguments)


def test_reset_forgets_measurements_but_keeps_callbacks():
    ours = Ours()
    meter = ours.get_meter("shop")
    meter.create_observable_gauge("queue", [lambda _: [Observation(7)]])
    counter = meter.create_counter("orders")
    counter.add(10)

    ours.meters.reset()
    counter.add(1)

    assert [row[-1] for row in collected(ours)] == [["1"], ["7"]]


def test_collection_may_interrupt_a_measurement_like_a_signal_handler():
    ours = Ours()
    instrument = ours.get_meter("shop").create_histogram("latency")
    instrument.add(1)
    interruptions = []

    def interrupt(frame, _event, _argument):
        if frame.f_code.co_name == "update":
            interruptions.append(collected(ours))
        return interrupt

    previous = sys.gettrace()
    sys.settrace(interrupt)
    try:
        instrument.add(1)
    finally:
        sys.settrace(previous)

    assert interruptions[0] != interruptions[-1] == collected(ours)


def test_attributes_of_every_kind_of_point_are_redacted():
    meters = Ours().meters
    meter, secret = meters.get_meter("shop"), {"password": "hunter2"}
    for kind in ("counter", "gauge", "histogram"):
        getattr(meter, f"create_{kind}")(kind).add(1, secret)
    meter.create_observable_gauge("observed", [lambda _: [Observation(1, secret)]])

    encoded = b"".join(meters.collect(lambda found: dict.fromkeys(found, "hidden")))

    assert (encoded.count(b"hidden"), encoded.count(b"hunter2")) == (4, 0)
