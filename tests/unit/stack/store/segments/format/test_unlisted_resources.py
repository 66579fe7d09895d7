"""Tests for segments of earlier versions, which listed no resources above the limit."""

import json
import sqlite3
from contextlib import closing
from dataclasses import replace

from kit.stack.spans import batch, of_service, span
from kit.stack.stores import with_store
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import Resource


def test_resource_keys_are_read_from_segment_without_listing(tmp_path):
    group = of_service("a", *(span(n, 1) for n in range(1, 5)))
    spans = batch(replace(group, resource=Resource((("pod", "a-1"),))))

    async def write(store):
        await store.write(spans)
        await store.write(batch(of_service("a", span(9, 1))))
        await store.tidy()

    with_store(tmp_path, write, StoreBounds(generation_spans=4))
    with closing(sqlite3.connect(tmp_path / "catalog.db")) as catalog, catalog:
        [(labels,)] = catalog.execute("select labels from segment")
        unlisted = json.loads(labels) | {"resources": [False]}
        catalog.execute("update segment set labels=?", (json.dumps(unlisted),))

    attributes = with_store(tmp_path, lambda store: store.reader.attributes())

    assert "pod" in {attribute.name for attribute in attributes}
