"""Puts questions to the segments that are held when they are asked."""

from collections.abc import Callable, Iterable
from threading import Event
from typing import Generic, TypeVar, final

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.segments.engine import UnreadableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.segment_set import Holdings

_Answer = TypeVar("_Answer")
_Stored = TypeVar("_Stored")


@final
class SegmentRespondent(Generic[_Stored]):
    """Answers from all segments, on disk and in memory.

    A segment that turns out to be damaged is left out, and the question asked again.
    """

    def __init__(
        self,
        holdings: Holdings,
        files: SegmentFiles,
        closing: Event,
        stored: Callable[[tuple[Segment, ...]], _Stored],
    ) -> None:
        """Wire it.

        Args:
            holdings: What there is.
            files: Where segments are.
            closing: After it is set, questions are answered no more.
            stored: Returns what questions are put to, given the segments.
        """
        self._holdings = holdings
        self._files = files
        self._closing = closing
        self._stored = stored

    def answer(self, question: Callable[[_Stored], _Answer]) -> _Answer:
        """See `Respondent.answer`."""
        if self._closing.is_set():
            raise StoreUnavailableError("the store is closed")
        while True:
            with self._holdings.look() as held:
                young = [part for one in held.unsealed for part in one.segments()]
                try:
                    return question(self._stored((*held.segments, *young)))
                except UnreadableError as error:
                    if not self._set_aside_damaged(error.segments):
                        raise

    def _set_aside_damaged(self, segments: Iterable[Segment]) -> bool:
        found = False
        for one in segments:
            if one.table is None:
                try:
                    self._files.read(one)
                except StoreCorruptError as error:
                    self._holdings.set_aside(one, error)
                    found = True
        return found
