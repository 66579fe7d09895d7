import pytest
from sqlglot import parse_one

from kit.stack.stores import one
from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.memtable import Memtable


def test_out_of_memory_query_suggests_narrower_time_range(tmp_path):
    memtable, body = Memtable(), one(1).payload
    memtable.decode([body])
    memtable.publish([body], range(1, 2))
    large = parse_one(
        "SELECT count(DISTINCT repeat('x', 3000000) || number) "
        "FROM (SELECT kind, unnest(range(100)) AS number FROM spans)",
        dialect="duckdb",
    )
    engine = Engine(SegmentFiles(tmp_path))

    with pytest.raises(StoreUnavailableError, match="narrow the time range"):
        engine.rows(memtable.segments(), None, large)

    engine.close()
