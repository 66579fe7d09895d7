"""The difference between two runs as text, Markdown, JSON and GitHub annotations."""

import dataclasses
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.text import format_count
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.runs.causes import NOISE, TIMES, RunCause, causes_of
from zerostate.trace_analysis.runs.differences import Change, ChangeKind, Difference
from zerostate.trace_analysis.runs.executions import Operation
from zerostate.units import format_duration

MAX_NAMES: Final = 10
"""Added and removed operations that are listed; JSON has all."""

MAX_REGRESSIONS: Final = 25
"""Causes that are listed. They fit in a comment on GitHub, which may have 65,536 characters."""

MAX_OTHER_CAUSES: Final = 10
"""Further causes are listed until there are this many."""

_MAX_TEXT_CHARS: Final = 240

_PLACE: Final = re.compile(r"(.+?):(\d+)(?: in \S+)?")

_ORDER: Final = {kind: rank for rank, kind in enumerate(ChangeKind)}


def as_json(result: Difference) -> dict[str, object]:
    return {
        "compared": result.compared,
        "regressions": result.regressions,
        "causes": [
            {
                **_as_fields(change),
                "operations": [each._asdict() for each in operations],
            }
            for change, operations in causes_of(result)
        ],
        "operations": [
            {**operation._asdict(), "changes": list(map(_as_fields, changes))}
            for operation, changes in _sorted(result)
        ],
        "added": [operation._asdict() for operation in result.added],
        "removed": [operation._asdict() for operation in result.removed],
        "notes": result.notes,
    }


def _as_fields(change: Change) -> dict[str, object]:
    """Return the fields of the JSON format, without those for the policy and annotations."""
    fields = dataclasses.asdict(change)
    del fields["finding"], fields["full_path"]
    return fields


def text_lines(result: Difference) -> Iterator[tuple[str, bool]]:
    """Yield each line, and whether it is a regression, which also has a ``!``."""
    causes = causes_of(result)
    yield _headline(result, causes), False
    for cause in _listed(causes):
        change = cause.change
        mark = "!" if change.is_regression else " "
        line = f"{mark} {_label(change, _short)}: {_short(change.subject)}"
        yield from (("", False), (line, change.is_regression))
        yield from ((f"      {each}", False) for each in _details(cause, _short))
    for line in _footer(result, causes, one_line):
        yield from (("", False), (line, False))


def markdown_lines(result: Difference) -> Iterator[str]:
    causes = causes_of(result)
    yield from (f"### {_headline(result, causes)}", "")
    for cause in _listed(causes):
        label, subject = _label(cause.change, _code), _code(cause.change.subject)
        is_regression = cause.change.is_regression
        yield f"- **{label}**: {subject}" if is_regression else f"- {label}: {subject}"
        yield from (f"  - {each}" for each in _details(cause, _code))
    for line in _footer(result, causes, _code):
        yield from ("", line)


def annotation_lines(result: Difference, files: Collection[str]) -> Iterator[str]:
    """Yield the workflow commands that put each regression on its line of a pull request.

    Args:
        files: The paths of the repository from its root; empty if they are unknown.
    """
    for cause in _listed(causes_of(result)):
        change = cause.change
        if not change.is_regression:
            break
        properties = {"title": _label(change, _short), **_annotated_place(cause, files)}
        text = "\n".join([_short(change.subject), *_details(cause, _short)])
        pairs = ",".join(
            f"{name}={_percent_encode(value, ':,')}"
            for name, value in properties.items()
        )
        yield f"::error {pairs}::{_percent_encode(text)}"


def _annotated_place(cause: RunCause, files: Collection[str]) -> dict[str, str]:
    """Return the line of a cause if it is in the repository, or else the file of its test."""
    if place := _PLACE.fullmatch(cause.change.location):
        path = cause.change.full_path or place[1]
        if file := _from_root(path, files) if files else place[1]:
            return {"file": file, "line": place[2]}
    file = _from_root(cause.operations[0].name.partition("::")[0], files)
    return {"file": file} if file else {}


def _from_root(path: str, files: Collection[str]) -> str:
    """Return the file that a path of any machine or subdirectory denotes, or ""."""
    path = path.replace("\\", "/")
    if path in files:
        return path
    if longer := [file for file in files if file.endswith(f"/{path}")]:
        return longer[0] if len(longer) == 1 else ""
    if "/site-packages/" in path:
        return ""
    return max(
        (file for file in files if path.endswith(f"/{file}")), key=len, default=""
    )


def _percent_encode(text: str, reserved: str = "") -> str:
    return re.sub(f"[%\r\n{reserved}]", lambda match: f"%{ord(match[0]):02X}", text)


def _listed(causes: Sequence[RunCause]) -> list[RunCause]:
    regressions = sum(each.change.is_regression for each in causes)
    limit = max(min(regressions, MAX_REGRESSIONS), MAX_OTHER_CAUSES)
    return [each for each in causes if each.change.kind not in NOISE][:limit]


def _details(cause: RunCause, quote: Callable[[str], str]) -> Iterator[str]:
    change, (example, *others) = cause
    if change.location:
        yield f"at {quote(change.location)}"
    if change.is_regression and change.location in change.frames:
        index = change.frames.index(change.location)
        if inner := change.frames[:index]:
            yield f"through {quote(inner[0])}"
        if callers := change.frames[index + 1 :]:
            yield f"called from {', '.join(map(quote, callers))}"
    if change.detail:
        # In parentheses, because a CI service obeys a line that starts with "::".
        yield f"({quote(change.detail)})"
    noun = "more operation" if example.service else "more test"
    rest = f" and {format_count(len(others), noun)}" if others else ""
    yield f"in {quote(_name(example))}{rest}"


def _sorted(result: Difference) -> list[tuple[Operation, list[Change]]]:
    """Return the operations that changed, with regressions first."""
    rows = [
        (
            operation,
            sorted(changes, key=lambda c: (not c.is_regression, _ORDER[c.kind])),
        )
        for operation, changes in result.changes.items()
        if changes
    ]
    return sorted(rows, key=lambda row: (not row[1][0].is_regression, row[0]))


def _headline(result: Difference, causes: Sequence[RunCause]) -> str:
    regressions = sum(each.change.is_regression for each in causes)
    verdict = (
        format_count(regressions, "regression") if regressions else "No regressions"
    )
    changed = {
        operation
        for change, operations in causes
        if change.kind not in NOISE
        for operation in operations
    }
    return f"{verdict}; {result.compared:,} compared, {len(changed):,} changed"


def _footer(
    result: Difference, causes: Sequence[RunCause], quote: Callable[[str], str]
) -> Iterator[str]:
    if omitted := len(causes) - len(listed := _listed(causes)):
        regressions = sum(each.change.is_regression for each in causes[len(listed) :])
        among = f", including {format_count(regressions, 'regression')}"
        count = format_count(omitted, "more change" if listed else "harmless change")
        yield f"--json lists {count}{among if regressions else ''}."
    groups: Sequence[tuple[str, Sequence[Operation]]] = (
        ("Only in the later run", result.added),
        ("Only in the earlier run", result.removed),
    )
    for title, operations in groups:
        if operations:
            names = ", ".join(quote(_name(each)) for each in operations[:MAX_NAMES])
            rest = len(operations) - MAX_NAMES
            yield f"{title}: {names}" + (f" and {rest:,} more" if rest > 0 else "")
    yield from result.notes


def _name(operation: Operation) -> str:
    if operation.service:
        return f"{readable_name(operation.name)} ({operation.service})"
    return operation.name


def _label(change: Change, quote: Callable[[str], str]) -> str:
    label = change.kind.replace("_", " ")
    if change.title:
        label += f", {quote(change.title)}"
    if change.before is None or change.after is None:
        return label
    format_value = format_duration if change.kind in TIMES else "{:,}".format
    return f"{label}, {format_value(change.before)} → {format_value(change.after)}"


def _short(text: str) -> str:
    """Shorten a long statement; its end has the table and the conditions."""
    text = readable_name(text)
    if len(text) > _MAX_TEXT_CHARS:
        text = f"{text[: _MAX_TEXT_CHARS // 2]}…{text[1 - _MAX_TEXT_CHARS // 2 :]}"
    return one_line(text)


def _code(text: str) -> str:
    """Return a code span, in which no text is markup."""
    text = _short(text)
    fence = "`" * (1 + max(map(len, re.findall("`+", text)), default=0))
    return f"{fence} {text} {fence}" if "`" in text or not text else f"`{text}`"
