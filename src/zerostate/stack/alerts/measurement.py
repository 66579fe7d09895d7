"""The interface for measuring a rule, shared by live evaluation, backtests and deletion."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass
from typing import Final

from zerostate.errors import InvalidQueryError
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.server.availability import Availability
from zerostate.stack.store.model.records import Labels

MAX_SERIES: Final = 1_000
"""Maximum number of series for which a rule's condition holds, to prevent alert floods."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The value of each series of a rule in the window that ends at `end_ns`.

    Attributes:
        is_complete: False if spans of the window may be missing.
        estimated: The groups that include sampled spans.
        unknown: The groups that exist, but whose value is not known.
        silent_value: The value of a group without spans, if that does not meet the condition.
    """

    end_ns: int
    values: Mapping[Labels, float]
    is_complete: bool
    estimated: Collection[Labels]
    unknown: Collection[Labels] = ()
    silent_value: float | None = None


class Measurement(ABC):
    """A rule's value over time. Measure windows in chronological order.

    Spans before `known_from_ns`, and in the gaps of `availability`, may be missing, so
    absence proves nothing there. Methods raise `QueryError` if a query times out or has too
    many series, and `StoreUnavailableError`.
    """

    def __init__(
        self, rule: Rule, known_from_ns: int, availability: Availability | None
    ) -> None:
        self._rule = rule
        self._known_from_ns = known_from_ns
        self._availability = availability

    @abstractmethod
    async def sample(self, end_ns: int) -> Sample: ...

    @abstractmethod
    def history(self, ends_ns: range) -> AsyncIterator[list[Sample]]:
        """Yield the samples of many windows, in batches that limit memory use."""

    @abstractmethod
    async def stored_groups(self, end_ns: int) -> list[Labels]:
        """Return the labels that the stored spans can give to the alerts of a window."""

    def _is_complete(self, end_ns: int, length_ns: int) -> bool:
        start_ns = end_ns - length_ns
        if self._availability and not self._availability.covers(start_ns, end_ns):
            return False
        return start_ns >= self._known_from_ns


def check_size(count: int, limit: int) -> None:
    if count > limit:
        raise InvalidQueryError(
            f"query returned {count} series, the limit is {limit}; "
            "group by fewer labels or add filters"
        )
