from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.segments.format.segment_metadata import operations_listing


def test_truncated_listing_keeps_frequent_operations_and_every_service():
    spans = {("a", Operation(f"order {number}", 0)): 1 for number in range(2000)}
    recurring = {("a", Operation("pay", 0)): 10, ("b", Operation("ship", 0)): 1}

    listing = operations_listing(spans | recurring)

    assert listing.values == recurring.keys()
    assert not listing.is_complete


def test_truncated_operations_listing_keeps_all_operations_of_small_services():
    noisy = {("noisy", Operation(f"GET /{number}", 2)): 1 for number in range(2_000)}
    quiet = {("quiet", Operation(name, 2)): 1 for name in "abc"}

    listing = operations_listing(noisy | quiet)

    assert quiet.keys() <= listing.values
    assert (len(listing.values), listing.is_complete) == (4, False)
