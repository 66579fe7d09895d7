"""A sample that is chosen in groups has whole traces and unbiased weights."""

import numpy as np
import pyarrow as pa
import pytest

from kit.stack.spans import T0_NS
from zerostate.stack.store.capabilities.window_sample import choose_sample, sample_keys

TRACES = 40_000


def _keys(ids, service):
    count = len(ids)
    same = {"start_ns": pa.scalar(T0_NS, pa.uint64()), "duration_ns": 1, "kind": 2}
    same |= {"service": service, "operation": "GET /", "status": 0}
    same |= {"span_id": b"12345678", "parent_id": b"87654321"}
    columns = {name: pa.repeat(value, count) for name, value in same.items()}
    return sample_keys(pa.table({"trace_id": ids, **columns}))


def test_traces_of_a_rare_service_are_completed_from_other_groups():
    ids = np.frombuffer(np.random.default_rng(0).bytes(16 * TRACES), "V16").tolist()
    tables = _keys(ids, "web"), _keys(ids[:10], "rare"), _keys(ids, "api")

    (web, rare, api), _ = choose_sample(tables, T0_NS, T0_NS + 10**9, group_spans=1)

    assert rare.factors.tolist() == web.factors[:10].tolist() == [1] * 10
    assert web.indices[:10].tolist() == list(range(10))
    assert web.indices.tolist() == api.indices.tolist()
    assert len(web.indices) < TRACES / 4
    assert web.factors.sum() == pytest.approx(TRACES, rel=0.05)


def test_huge_trace_stays_cut():
    tables = _keys([b"a" * 16] * 6_000, "web"), _keys([b"a" * 16], "api")

    (web, api), cut_s = choose_sample(tables, T0_NS, T0_NS + 10**9, group_spans=1)

    assert (len(web.indices), len(api.indices), len(cut_s)) == (500, 1, 1)
