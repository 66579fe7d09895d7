"""Detection of imported or late telemetry that a stored result does not cover yet."""

from typing import Final

from zerostate.errors import StoreError
from zerostate.stack.derived.consumer import Consumer

_LIVE_MINUTES: Final = 1
"""The minutes before that of a round in which live telemetry is always still arriving."""


async def has_late_data(consumer: Consumer, minutes: range) -> bool:
    """Return whether past minutes may have gained data since the last complete round."""
    feed = consumer.data.feed
    try:
        # A shared database has no version, and is too costly to poll for each request.
        state = feed.state if feed.version is None else await feed.poll()
    except StoreError:
        return True
    # The cursor itself advances at the start of a round, before there are results.
    cursor = consumer.covered_sequence
    round_s = consumer.health.success_s
    past = range(minutes.start, min(minutes.stop, int(round_s // 60) - _LIVE_MINUTES))
    return any(
        minute in past and max(entry.arrived, entry.logged) > cursor
        for minute, entry in state.entries.items()
    )
