"""Optional span data: events, links, status and dropped counts."""

from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, Protocol, final

from opentelemetry.trace import SpanContext, StatusCode
from opentelemetry.util.types import AnyValue

if TYPE_CHECKING:
    from zerostate.telemetry.recorder.exception_summary import ExceptionSummary


class SpanEvent(NamedTuple):
    name: str
    time_ns: int
    attributes: dict[str, AnyValue]
    dropped_attributes: int


class SpanLink(NamedTuple):
    context: SpanContext
    attributes: dict[str, AnyValue]
    dropped_attributes: int


class Unfinished(Protocol):
    """A span that ends with its parent at the latest, or an object that represents one."""

    def end(self, end_time: int, /) -> None: ...


@final
class SpanDetail:
    """Optional span data, allocated on first use so that most spans stay small."""

    __slots__ = (
        "code",
        "description",
        "dropped_attributes",
        "dropped_events",
        "dropped_links",
        "events",
        "handled",
        "is_held",
        "links",
        "outer_exception_id",
        "unfinished",
    )

    def __init__(self) -> None:
        self.events: list[SpanEvent] = []
        self.links: list[SpanLink] = []
        self.code: StatusCode = StatusCode.UNSET
        self.description: str | None = None
        self.dropped_attributes = 0
        self.dropped_events = 0
        self.dropped_links = 0
        self.handled: ExceptionSummary | None = None
        """The latest exception that the program has handled; dropped at the span's end."""
        self.is_held = False
        """Whether the next call of ``end`` leaves the span open."""
        self.outer_exception_id = 0
        """The `id` of the exception that was already being handled at the span's start."""
        self.unfinished: dict[Unfinished, int] | None = None


def end_all(ends_ns: dict[Unfinished, int]) -> None:
    """End and remove each span. Other threads may remove some meanwhile."""
    with suppress(KeyError):
        while True:
            span, end_ns = ends_ns.popitem()
            span.end(end_ns)
