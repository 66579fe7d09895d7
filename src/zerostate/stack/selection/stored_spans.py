"""Conditions that describe counted requests by the stored names and kinds of their spans.

A comparison counts all spans of a long range. SQL alone does that much faster than the model
of a request, but cannot leave out a span that merely resembles a request.
"""

from collections.abc import Collection, Iterable
from typing import Final, Protocol

from zerostate.stack.otlp.model import kind_name
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import OTHER_OPERATIONS
from zerostate.trace_analysis.reading.named_spans import recorded_as, renamed_to
from zerostate.trace_analysis.reading.query_text import all_of, any_of

_MAX_CHARS: Final = 1_500
"""Keeps a condition within the length limit of a URL."""


class Counted(Protocol):
    """Some requests of one operation."""

    @property
    def operation(self) -> str: ...

    @property
    def recorded_name(self) -> str:
        """The name of their spans, if it is not the operation."""

    @property
    def kind(self) -> int: ...

    @property
    def has_borrowed_name(self) -> bool:
        """Whether the operation is the route of another span."""


def spans_of_service(rows: Collection[Counted], others: Collection[Counted]) -> str:
    """Return the condition for the requests of a service, or "" if there is no short one.

    Args:
        rows: The requests.
        others: The requests of the same service that the condition must leave out.
    """
    kinds = any_of(sorted({_of_kind(e) for e in rows if e.kind in RECEIVERS}))
    unusual = sorted(
        {
            all_of([_of_kind(each), recorded_as(each.recorded_name or each.operation)])
            for each in rows
            if each.kind not in RECEIVERS
        }
    )
    condition = any_of(filter(None, [kinds, *unusual]))
    if condition and others:
        condition += f" && !({_named(others)})"
    return _if_usable(condition, [e for e in rows if e.kind not in RECEIVERS], others)


def spans_of_endpoint(rows: Collection[Counted], others: Collection[Counted]) -> str:
    """Like `spans_of_service`, for the requests of one operation."""
    names = {each.operation for each in rows}
    if any(each.recorded_name in names for each in others):
        return ""
    kinds = any_of(sorted(set(map(_of_kind, rows))))
    return _if_usable(f"{_named(rows)} && {kinds}", rows)


def _of_kind(row: Counted) -> str:
    return f"kind = {kind_name(row.kind) or 'unspecified'}"


def _named(rows: Iterable[Counted]) -> str:
    names = {(each.operation, bool(each.recorded_name)) for each in rows}
    return any_of(
        (is_renamed and renamed_to(name)) or recorded_as(name)
        for name, is_renamed in sorted(names)
    )


def _if_usable(condition: str, *named: Iterable[Counted]) -> str:
    is_unnamed = any(
        each.operation == OTHER_OPERATIONS or each.has_borrowed_name
        for rows in named
        for each in rows
    )
    return "" if is_unnamed or len(condition) > _MAX_CHARS else condition
