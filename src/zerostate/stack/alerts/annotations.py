"""The annotations of notifications without rules that contain text from telemetry."""

from collections.abc import Mapping, Sequence
from typing import Final

from zerostate.stack.alerts.notifications import format_time
from zerostate.stack.comparison.reason_text import describe_query, describe_reason
from zerostate.stack.comparison.schemas import Reason

_MAX_LINE_CHARACTERS: Final = 1_000
"""Twice the length of the TraceQL query for a feature flag, which is among the longest."""

_QUOTING: Final = ("title", "reasons", "queries", "errors")

_ERASED: Final = "The details were erased by a deletion."


def reason_annotations(reasons: Sequence[Reason]) -> dict[str, str]:
    """Return ``reasons`` and ``queries``, with one line per reason, if there are any."""
    lines = {
        "reasons": [describe_reason(each) for each in reasons],
        "queries": [describe_query(each["query"], format_time) for each in reasons],
    }
    return {name: "\n".join(map(_line, own)) for name, own in lines.items() if own}


def error_annotations(errors: Sequence[str]) -> dict[str, str]:
    return {"errors": "\n".join(map(_line, errors))} if errors else {}


def erased(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the annotations without their text from telemetry."""
    names = (name for name in annotations if name not in _QUOTING)
    return {name: annotations[name] for name in names} | {"summary": _ERASED}


def _line(text: str) -> str:
    line = " ".join(text.splitlines())
    if len(line) > _MAX_LINE_CHARACTERS:
        return f"{line[: _MAX_LINE_CHARACTERS - 1]}…"
    return line
