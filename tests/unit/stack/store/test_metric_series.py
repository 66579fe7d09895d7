"""Data points are decoded once, and every path stores the same rows."""

import asyncio
from contextlib import aclosing
from threading import Event, get_ident

import pyarrow.parquet as pq
import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from kit.stack.metrics import metric_request, point
from zerostate.stack.otlp.metric_points import decode_points
from zerostate.stack.store import DurableStore
from zerostate.stack.store.metrics import series
from zerostate.stack.store.metrics import store as metric_store
from zerostate.stack.store.metrics.admission import Admission
from zerostate.stack.store.metrics.series import with_series


def _identified(*args, **options):
    return list(with_series(decode_points(metric_request(*args, **options))))


@pytest.mark.parametrize(
    ("kind", "data_point", "series_id"),
    [
        ("counter", point(0, 1, 1, {"b": "2", "a": "1"}), 3804107673688680033),
        ("counter", point(0, 1, 1, {"a": "1", "b": "2"}), 3804107673688680033),
        ("gauge", point(0, 1, 1), 5422766958041886402),
        ("histogram", point(0, 1, explicitBounds=[1, 2.5]), 17966150023157399207),
    ],
)
def test_series_id_equals_that_of_released_versions(kind, data_point, series_id):
    first, cached = _identified(kind, [data_point]) + _identified(kind, [data_point])

    assert first.series_id == cached.series_id == series_id


def test_equal_values_of_different_types_are_different_series():
    values = {"intValue": 1}, {"doubleValue": 1}, {"boolValue": True}
    points = [
        point(0, 1, 1) | {"attributes": [{"key": "a", "value": v}]} for v in values
    ]

    texts = {e.series_id: e.attributes_text for e in _identified("gauge", points)}

    assert list(texts.values()) == ['{"a":1}', '{"a":1.0}', '{"a":true}']


@pytest.mark.parametrize(
    ("group", "scope", "is_same_series"),
    [
        ({"resource": {"attributes": [{"key": "a"}]}}, {}, False),
        ({"schema_url": "https://example.com/1"}, {}, True),
        ({}, {"scope": {"name": "other"}}, False),
        ({}, {"scope": {"version": "2"}}, False),
        ({}, {"scope": {"attributes": [{"key": "a"}]}}, False),
        ({}, {"schema_url": "https://example.com/1"}, True),
    ],
)
def test_cached_source_depends_on_every_field(group, scope, is_same_series):
    def identified(group, scope):
        metrics = [{"name": "m", "gauge": {"data_points": [{"as_int": 1}]}}]
        groups = [group | {"scope_metrics": [scope | {"metrics": metrics}]}]
        body = MetricsData(resource_metrics=groups).SerializeToString()
        [found] = with_series(decode_points(body))
        return found.series_id, (found.source.resource_text, found.source.scope_text)

    plain_id, plain_texts = identified({}, {})
    series_id, texts = identified(group, scope)

    assert texts != plain_texts
    assert (series_id == plain_id) is is_same_series


def test_exemplars_do_not_enter_the_caches():
    def with_exemplar(text):
        attributes = [{"key": "user", "value": {"stringValue": text}}]
        exemplar = {"traceId": "ab" * 16, "filteredAttributes": attributes}
        return [point(0, 1, 1, {"a": "1"}, exemplars=[exemplar])]

    [first] = _identified("gauge", with_exemplar("first"))
    [second] = _identified("gauge", with_exemplar("second"))

    assert second.source is first.source
    assert second.attributes_text is first.attributes_text


def _stored_rows(directory, *, restarts=False):
    async def run():
        store = DurableStore.open(directory)
        # Small commits, which are joined, and one that is converted on its own.
        for time_s, count in enumerate([2] * 20 + [400, 2]):
            points = [
                point(0, time_s, n, {"n": str(n), "a": "é"}) for n in range(count)
            ]
            # The last point is added to the first.
            body = metric_request("counter", [*points, points[0]])
            await store.metrics.write_protobuf(body)
        if restarts:
            await store.aclose()
            store = DurableStore.open(directory)
        async with aclosing(store):
            await store.metric_segments.store.flush()

    asyncio.run(run())
    [path] = directory.rglob("*.parquet")
    return pq.read_table(path).to_pylist()


def test_admitted_points_are_not_decoded_again(tmp_path, monkeypatch):
    monkeypatch.delattr(series, "decode_points")

    assert len(_stored_rows(tmp_path)) == 442


def test_replay_and_a_full_queue_store_the_same_rows(tmp_path, monkeypatch):
    rows = _stored_rows(tmp_path / "direct")

    assert _stored_rows(tmp_path / "replayed", restarts=True) == rows
    monkeypatch.setattr(metric_store, "_MAX_DECODED_BYTES", 0)
    assert _stored_rows(tmp_path / "queued") == rows


def test_small_request_is_admitted_in_a_thread_only_during_a_large_one(
    tmp_path, monkeypatch
):
    small = metric_request("gauge", [point(0, 1, 1)])
    large = metric_request("gauge", [point(0, 1, 1), point(0, 2, 1)])
    monkeypatch.setattr(metric_store, "_INLINE_BYTES", len(small))
    admit, release, is_inline, loop_thread = Admission.admit, Event(), [], get_ident()

    def admit_small_first(admission, body):
        if body == large:
            release.wait()
        else:
            is_inline.append(get_ident() == loop_thread)
            release.set()
        return admit(admission, body)

    monkeypatch.setattr(Admission, "admit", admit_small_first)

    async def run():
        async with aclosing(DurableStore.open(tmp_path)) as store:
            await asyncio.gather(*map(store.metrics.write_protobuf, (large, small)))
            await store.metrics.write_protobuf(small)

    asyncio.run(run())
    assert is_inline == [False, True]
