"""A member's spans that wait for their requester to rule out a second export.

A requester cannot distinguish a killed member from a partitioned one, and completes the
open spans of both. A member that shares its backend therefore asks before it exports.
"""

from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from itertools import islice
from typing import Final, final

import trio

from zerostate.ids import PeerId
from zerostate.node.spans import limits

MAX_HOLD_S: Final = 3600.0
"""Time after which an ended span is exported although its requester has not responded."""

MAX_HOLDS: Final = 20_000
"""Maximum number of held spans: about 20 MB. Further spans are exported when they end."""


@final
@dataclass(slots=True)
class Hold:
    forget: Callable[[], None]

    is_promised: bool = False
    """Whether the requester may have learned of the span while it was open."""

    is_taken: bool | None = None
    """Whether the requester has exported the span; None until the hold is released."""

    finish: Callable[[bool], None] | None = None
    """Set when the span ends, and called with `is_taken` on release."""

    ended_s: float | None = None
    """Set when the span ends, or is reported as ended while it awaits a verdict."""


@final
class Holds:
    def __init__(self) -> None:
        self._holds: dict[PeerId, dict[int, Hold]] = {}
        self._count = 0

    def requesters(self) -> set[PeerId]:
        return set(self._holds)

    def add(self, requester: PeerId, span_id: int) -> Hold | None:
        """Hold a span that has just started; return None if the limit is reached."""
        if self._count >= MAX_HOLDS:
            return None
        hold = Hold(lambda: self.release(requester, (span_id,)))
        self._holds.setdefault(requester, {})[span_id] = hold
        self._count += 1
        return hold

    def promise(self, requester: PeerId, span_id: int) -> None:
        if (hold := self._holds.get(requester, {}).get(span_id)) is not None:
            hold.is_promised = True

    def on_reported_end(self, requester: PeerId, span_id: int) -> None:
        hold = self._holds.get(requester, {}).get(span_id)
        if hold is not None and hold.ended_s is None:
            hold.ended_s = trio.current_time()

    def claimable(self, requester: PeerId, *, with_open: bool) -> list[int]:
        """Return the ids to ask the requester about in one message."""
        holds = self._holds.get(requester, {}).items()
        due = (
            span_id for span_id, hold in holds if with_open or hold.ended_s is not None
        )
        return list(islice(due, limits.MAX_CLAIMS))

    def release(
        self, requester: PeerId, span_ids: Iterable[int], taken: Container[int] = ()
    ) -> None:
        """Let the spans be exported, except those that the requester has `taken`."""
        holds = self._holds.get(requester, {})
        for span_id in span_ids:
            if (hold := holds.pop(span_id, None)) is not None:
                self._count -= 1
                hold.is_taken = span_id in taken
                if hold.finish is not None:
                    hold.finish(hold.is_taken)
        if not holds:
            self._holds.pop(requester, None)

    def release_all(self, requester: PeerId) -> None:
        self.release(requester, list(self._holds.get(requester, ())))

    def release_unanswered(self, requester: PeerId) -> None:
        """Release the ended spans that an unreachable requester cannot have completed."""
        oldest_s = trio.current_time() - MAX_HOLD_S
        due = [
            span_id
            for span_id, hold in self._holds.get(requester, {}).items()
            if hold.ended_s is not None
            and (not hold.is_promised or hold.ended_s < oldest_s)
        ]
        self.release(requester, due)
