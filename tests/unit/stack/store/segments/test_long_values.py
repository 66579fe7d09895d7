from contextlib import closing

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from kit.stack.span_strategies import crowd
from zerostate.stack.otlp import encode_protobuf
from zerostate.stack.store import TagCondition, TraceQuery
from zerostate.stack.store.queries.outlines import find_outline_table
from zerostate.stack.store.queries.search import Search
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format import bloom_filter, parquet
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.traceql import parse


def test_bloom_hashes_of_values_across_blocks_match_the_stored_format():
    values = ["a" * 65_535, "b", "", "é" * 40_000, "c"]
    column = pa.chunked_array([pa.array(values).dictionary_encode()])
    salt = bloom_filter.value_hash("k:s", "")
    expected = []
    for value in values:
        hashed = 0
        for byte in reversed(value.encode()):
            hashed = (hashed * 0x01000193 + byte) % 2**32
        expected.append((hashed + salt) % 2**32)
    [hashes] = bloom_filter._hashes_of("k:s", column)
    assert hashes.tolist() == expected


def test_chunks_of_a_column_change_neither_its_file_nor_its_filter(monkeypatch):
    monkeypatch.setattr(parquet, "_ROW_GROUP_BYTES", 10_000)
    monkeypatch.setattr(parquet, "_LARGE_COLUMN_BYTES", 10_000)
    chunk = pa.array([f"{number:0100}" for number in range(50)]).dictionary_encode()
    chunked = pa.table({"k:s": pa.chunked_array([chunk] * 10)})
    whole = chunked.combine_chunks()

    assert parquet.to_parquet(chunked) == parquet.to_parquet(whole)
    assert bloom_filter.BloomFilter.of(chunked) == bloom_filter.BloomFilter.of(whole)


def test_row_groups_are_bounded_by_the_size_of_their_values(monkeypatch):
    monkeypatch.setattr(parquet, "_ROW_GROUP_BYTES", 10_000)
    monkeypatch.setattr(parquet, "_LARGE_COLUMN_BYTES", 10_000)
    values = [f"{number:01000}" for number in range(50)] + [None] * 500
    table = pa.table({"k:s": pa.array(values).dictionary_encode()})
    contents = parquet.to_parquet(table).to_pybytes()
    metadata = pq.read_metadata(pa.BufferReader(contents))
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    assert max(group.total_byte_size for group in groups) < 15_000
    assert parquet.from_parquet(contents)["k:s"].to_pylist() == values


@pytest.mark.parametrize("is_on_disk", [False, True])
def test_long_resource_and_scope_are_parsed_once(tmp_path, is_on_disk):
    files, memtable, bodies = (
        SegmentFiles(tmp_path),
        Memtable(),
        [encode_protobuf(crowd)],
    )
    memtable.decode(bodies)
    memtable.publish(bodies, range(1, 2))
    segment = memtable.to_segment()
    if is_on_disk:
        contents = parquet.to_parquet(segment.table)
        segment = segment.on_disk(1, 0, contents)
        files.write(segment, contents)
    with closing(Engine(files)) as engine:
        snapshot = Snapshot(engine, None, (segment,))
        by_scope = TraceQuery(tags=(TagCondition.from_text("otel.scope.name", "a"),))
        assert not Search(snapshot, by_scope).run().traces
        by_resource = TraceQuery(traceql=parse("{ resource.k > `j` }").root)
        [trace] = Search(snapshot, by_resource).run().traces
        outlines = find_outline_table(snapshot, trace.trace_id)
    assert len(outlines) == len(trace.spans)
    assert outlines.nbytes < 10**6
