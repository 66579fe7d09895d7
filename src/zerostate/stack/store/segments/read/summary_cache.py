"""The summaries of large traces, which each search that lists one would compute again."""

from collections.abc import Callable, Iterable, Sequence
from threading import Lock
from typing import Final, TypeAlias, final
from weakref import ref

from zerostate.stack.store.queries.backend import Summarise
from zerostate.stack.store.records import Trace
from zerostate.stack.store.segments.format.segment import Segment

LARGE_SPANS: Final = 2_000
"""From so many spans on, a summary takes milliseconds."""

_MAX_REMEMBERED: Final = 1_000

_Version: TypeAlias = tuple[ref[Segment], ...]
"""The segments that a summary was made of; they do not change."""


@final
class LargeTraces:
    """Remembers a summary as long as the same segments hold its trace. Safe for threads."""

    def __init__(self) -> None:
        self._known: dict[bytes, tuple[_Version, Trace]] = {}
        self._changing = Lock()

    def summaries(
        self,
        trace_ids: Sequence[bytes],
        holding: Callable[[Iterable[bytes]], Sequence[Segment]],
        summarise: Summarise,
    ) -> dict[bytes, Trace]:
        """Return what `summarise` does, given the segments that hold some traces."""

        def version(trace_id: bytes) -> _Version:
            return tuple(map(ref, holding([trace_id])))

        found = {
            one: known[1]
            for one in trace_ids
            if (known := self._known.get(one)) and known[0] == version(one)
        }
        new = summarise([one for one in trace_ids if one not in found])
        large = {
            one: (version(one), trace)
            for one, trace in new.items()
            if trace.summary and trace.summary.span_count >= LARGE_SPANS
        }
        with self._changing:
            self._known |= large
            while len(self._known) > _MAX_REMEMBERED:
                del self._known[next(iter(self._known))]
        return found | new
