"""`Rotation`: which bids count as equal."""

import pytest

from zerostate.node.storage.history import ExecutorHistory, Record
from zerostate.node.task.bids import Bid, BidRanking, BidTerms
from zerostate.node.task.rotation import Rotation

TERMS = BidTerms(10, 0, 10)


@pytest.mark.parametrize(
    ("other", "record", "winner"),
    [
        (Bid("other", TERMS, ()), Record(), "other"),
        (Bid("other", TERMS, ()), Record(completed=19, lost=1), "other"),
        (Bid("other", TERMS, ()), Record(completed=9, lost=1), "best"),
        (Bid("other", BidTerms(11, 0, 11), ()), Record(), "best"),
        (Bid("other", TERMS, (), tasks_ahead=1), Record(), "best"),
    ],
)
def test_recently_used_executor_yields_only_to_an_equal_one(other, record, winner):
    rotation = Rotation(
        ExecutorHistory({"best": Record(completed=50), "other": record})
    )
    rotation.record("best")
    ranked = rotation.reorder(BidRanking((Bid("best", TERMS, ()), other), {})).ranked
    assert (ranked[0].executor, len(ranked)) == (winner, 2)
