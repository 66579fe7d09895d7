"""Data points are decoded once, and every path stores the same rows."""

import asyncio
from contextlib import aclosing

import pyarrow.parquet as pq
import pytest

from kit.stack.metrics import metric_request, point
from zerostate.stack.otlp.metric_points import decode_points
from zerostate.stack.store import DurableStore
from zerostate.stack.store.metrics import series
from zerostate.stack.store.metrics import store as metric_store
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
