"""Registry of the spans that have started and not yet ended."""

import os
import sys
import weakref
from collections.abc import Callable, Container, Iterable
from typing import Any, Final, TypeVar, final

MAX_OPEN_SPANS: Final = 20_000
"""Capacity of the registry, which bounds the memory that never-ended spans retain."""

_KEPT_WHEN_FULL: Final = MAX_OPEN_SPANS * 3 // 4
"""Oldest spans kept on overflow. Evicting in bulk makes the cost per span constant."""

_T = TypeVar("_T")


@final
class OpenSpans:
    """The open spans of one provider, in start order.

    The tracer and `RecordedSpan.end` update `owners` directly and without a lock, so
    other threads must iterate over a copy.
    """

    __slots__ = ("__weakref__", "current_owner", "on_first_span", "owners", "threshold")

    def __init__(self) -> None:
        self.owners: Final[dict[Any, object]] = {}
        """The result of `current_owner` at the start of each span, or None."""
        self.current_owner: Callable[[], object] | None = None
        """Returns the unit of execution that starts a span; set by the stack sampler."""
        self.on_first_span: Callable[[], None] | None = None
        """Called by the first span of a process, and by the first after `expect_span`."""
        self.threshold = 0
        """Size above which the tracer calls `on_threshold`; one test serves both cases."""

        _REGISTRIES.add(self)

    def on_threshold(self) -> None:
        if self.threshold == 0:
            self.threshold = MAX_OPEN_SPANS
            if self.on_first_span is not None:
                self.on_first_span()
        if len(self.owners) > MAX_OPEN_SPANS:
            self.prune()
            for span in self.spans()[_KEPT_WHEN_FULL:]:
                self.owners.pop(span, None)

    def expect_span(self) -> None:
        """Make the next span call `on_first_span`, to wake an idle thread at no cost to others."""
        self.threshold = 0

    def spans(self) -> list[Any]:
        """Return each open `RecordedSpan`; importing that class would create a cycle."""
        return list(self.owners.copy())

    def prune(self, also_held: Container[int] = ()) -> None:
        """Remove the spans that the application no longer references and cannot end.

        `also_held` has the `id` of each span to which the caller holds one reference.
        """
        for span, references in _reference_counts(self.spans()):
            own = _UNREFERENCED + (id(span) in also_held)
            if references <= own or span.end_time is not None:
                self.owners.pop(span, None)


_REGISTRIES: Final["weakref.WeakSet[OpenSpans]"] = weakref.WeakSet()


def _after_fork_in_child() -> None:
    # The inherited spans are the parent's to report.
    for registry in list(_REGISTRIES):
        registry.owners.clear()
        registry.threshold = 0


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)


def _reference_counts(objects: Iterable[_T]) -> list[tuple[_T, int]]:
    return [(item, sys.getrefcount(item)) for item in objects]


def _count_when_unreferenced() -> int:
    # Calibrated, because the temporary references differ between Python versions.
    registry = {object(): None}
    return _reference_counts(list(registry))[0][1]


_UNREFERENCED: Final = _count_when_unreferenced()
