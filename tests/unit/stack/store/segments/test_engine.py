import pytest
from sqlglot import parse_one

from kit.stack.stores import one
from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.memtable import Recent


def test_a_question_that_needs_too_much_memory_is_refused_with_advice(tmp_path):
    recent, body = Recent(), one(1).payload
    recent.decode([body])
    recent.publish([body], range(1, 2))
    large = parse_one(
        "SELECT count(DISTINCT repeat('x', 3000000) || number) "
        "FROM (SELECT kind, unnest(range(100)) AS number FROM spans)",
        dialect="duckdb",
    )
    engine = Engine(SegmentFiles(tmp_path))

    with pytest.raises(StoreUnavailableError, match="a shorter time"):
        engine.rows(recent.segments(), None, large)

    engine.close()
