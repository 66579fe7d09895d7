from zerostate.stack.store import Operation
from zerostate.stack.store.segments.format.segment_metadata import operations_listing


def test_truncated_listing_keeps_frequent_operations_and_every_service():
    spans = {("a", Operation(f"order {number}", 0)): 1 for number in range(2000)}
    recurring = {("a", Operation("pay", 0)): 10, ("b", Operation("ship", 0)): 1}

    listing = operations_listing(spans | recurring)

    assert listing.values == recurring.keys()
    assert not listing.is_complete
