"""Results of analyses that outlive a request and the process, and the periods that they cover."""

from collections.abc import Collection, Hashable, Iterator, Mapping
from typing import Final, NamedTuple, Protocol, TypeVar

_MIN_PERIOD_MINUTES: Final = 5

_PERIOD_RATIO: Final = 4
"""Each length of period is this many times the previous one."""

_MIN_PERIODS: Final = 6
"""A range is divided into at least this many periods, so that its cut ends matter little."""

_Value = TypeVar("_Value")


class Result(NamedTuple):
    """A value that msgspec can encode, and the minutes of the spans that it describes."""

    value: object
    minutes: range


class StoredResults(Protocol):
    """The stored results, as one analysis sees them.

    Any result may be missing, so the methods never raise. A key must have a `repr` that is the
    same in every process, and must include everything on which its result depends.
    """

    @property
    def last_minute(self) -> int:
        """The newest minute with spans."""

    def span_count(self, minutes: range) -> int:
        """Return the spans that had started in some minutes when the analysis began."""

    def is_sealed(self, minutes: range) -> bool:
        """Return whether any change to the spans of some minutes will change `span_count`."""

    def load(
        self, keys: Collection[Hashable], kind: type[_Value]
    ) -> dict[Hashable, _Value]:
        """Return the results that are stored. Blocks."""

    def save(self, results: Mapping[Hashable, Result]) -> None:
        """Store results. Blocks."""


def periods(minutes: range) -> Iterator[range]:
    """Yield aligned periods that cover `minutes`, except for the last few, oldest first.

    The first period may begin earlier. Later ones become shorter, so a range of any length has
    a few dozen periods, most of which remain the same as it slides. A short range has none.
    """
    length = _MIN_PERIOD_MINUTES
    if len(minutes) < _MIN_PERIODS * length:
        return
    while len(minutes) >= _MIN_PERIODS * length * _PERIOD_RATIO:
        length *= _PERIOD_RATIO
    start = minutes.start - minutes.start % length
    while length >= _MIN_PERIOD_MINUTES:
        if start + length <= minutes.stop:
            yield range(start, start + length)
            start += length
        else:
            length //= _PERIOD_RATIO
