"""After any one file is damaged, removed or rolled back, repair restores all intact data."""

import random
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from kit.stack.logs import log_request, text_record
from kit.stack.otlp_strategies import requests
from kit.stack.stores import numbers, one, with_store
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import encode_protobuf
from zerostate.stack.store.model.logs import LogQuery
from zerostate.stack.store.segments.format.parquet import from_parquet, to_parquet
from zerostate.stack.store.segments.format.reindex import reindex_spans
from zerostate.stack.store.segments.write.catalog_rows import to_row
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.repair import repair
from zerostate.testing import FakeClock

HOUR_S = 3600
BOUNDS = StoreBounds(generation_spans=4, keep_s=100 * HOUR_S)
STORED = frozenset(range(3, 14))
UNSEALED = frozenset({12, 13})
FAULTS = ["remove", "truncate", "flip", "zero", "roll back"]


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    """Snapshots of a running store. Before the last, 1 and 2 expire and 3 and 4 merge."""
    home, clock, snapshots = tmp_path_factory.mktemp("history"), FakeClock(), []

    async def workload(store):
        for written, hours in [
            ((1, 2), 2), ((), 101), ((3,), 2), ((4,), 2), ((), 11), (range(5, 9), 2),
            ((9, 10, 11), 2), ((12,), 0), ((13,), 0),
        ]:  # fmt: skip
            for number in written:
                await store.write(one(number))
                await store.logs.write_protobuf(
                    log_request(text_record(f"{number}", number))
                )
            snapshots.append(shutil.copytree(home / "data", home / f"{len(snapshots)}"))
            if hours:
                clock.advance(hours * HOUR_S)
                await store.tidy()
        assert (store.counters.segments, store.counters.retired_spans) == (3, 2)

    with_store(home / "data", workload, BOUNDS, clock)
    # The last snapshot follows a clean shutdown; the others simulate a crash.
    return [*snapshots, home / "data"], clock


def inject(fault, path, versions, rng):
    data = bytearray(path.read_bytes()) or bytearray(1)
    offset = rng.randrange(len(data))
    if fault == "flip":
        # Most of a catalog is unused space, where a flip would test nothing.
        used = [
            offset for offset in rng.choices(range(len(data)), k=2000) if data[offset]
        ]
        data[used[0] if used else offset] ^= 1 << rng.randrange(8)
    elif fault == "zero":
        offset -= offset % 65_536
        data[offset : offset + 4096] = bytes(len(data[offset : offset + 4096]))
    elif fault == "truncate":
        del data[offset:]
    elif fault == "roll back" and versions:
        data = rng.choice(versions).read_bytes()
    else:
        path.unlink()
        return
    path.write_bytes(data)


def records_in(path: Path) -> frozenset[int]:
    if path.suffix != ".parquet":
        return UNSEALED if path.name.startswith("catalog.db") else frozenset()
    rows = pq.read_table(path).to_pylist()
    return frozenset(
        int(row.get("body") or int.from_bytes(row["span_id"])) for row in rows
    )


async def contents(store):
    page = await store.logs.find(LogQuery(timeout_s=3600.0))
    spans = await numbers(store)
    assert store.counters.damaged_files == store.logs.counters.damaged_files == 0
    assert store.counters.spans == len(spans)
    return spans, sorted(int(log.record.body) for log in page.logs)


@settings(max_examples=settings().max_examples // 3)
@given(
    is_killed=st.booleans(),
    store=st.sampled_from(["", "logs"]),
    pattern=st.sampled_from(["catalog.db", "catalog.db*", "*.parquet", "[A-Z]*"]),
    fault=st.sampled_from(FAULTS),
    seed=st.integers(0, 2**32),
)
@example(is_killed=False, store="", pattern="catalog.db", fault="roll back", seed=0)
@example(is_killed=True, store="", pattern="*-wal", fault="roll back", seed=0)
@example(is_killed=True, store="logs", pattern="*-wal", fault="remove", seed=0)
@example(is_killed=True, store="", pattern="*-log-0*", fault="flip", seed=0)
@example(is_killed=True, store="", pattern="*-log-0*", fault="roll back", seed=0)
@example(is_killed=True, store="logs", pattern="*-log-0*", fault="remove", seed=0)
def test_repair_recovers_intact_files_and_reports_every_loss(
    history, tmp_path_factory, *, is_killed, store, pattern, fault, seed
):
    (snapshots, clock), rng = history, random.Random(seed)
    data = tmp_path_factory.mktemp("repair") / "data"
    shutil.copytree(snapshots[-2 if is_killed else -1], data)
    path = rng.choice(sorted((data / store).glob(pattern)))
    at_risk = records_in(path)
    versions = [old / path.relative_to(data) for old in snapshots[:-2]]
    inject(fault, path, [old for old in versions if old.exists()], rng)

    reports = repair(data, clock)
    assert not any(report.losses for report in repair(data, clock))

    recovered = with_store(data, contents, BOUNDS, clock)
    for name, report, records in zip(("", "logs"), reports, recovered, strict=True):
        lost = STORED - set(records)
        assert records == sorted(STORED - lost)
        assert lost <= (at_risk if name == store else set())
        assert report.records == len(records)
        definite = [loss for loss in report.losses if "may be lost" not in loss]
        assert [f"lost {len(lost)} " in loss for loss in definite] == [True] * bool(
            lost
        )
        assert definite == report.losses or (name, path.stem) == (store, "catalog")
    shutil.rmtree(data)


@given(requests)
def test_reindexing_a_file_yields_the_original_metadata(request):
    body = encode_protobuf(request)
    memtable = Memtable()
    memtable.decode([body])
    memtable.publish([body], range(1))
    assume(memtable.span_count)
    original = memtable.to_segment()

    rebuilt = reindex_spans(from_parquet(to_parquet(original.table)))

    assert to_row(rebuilt)[5:] == to_row(original)[5:]
