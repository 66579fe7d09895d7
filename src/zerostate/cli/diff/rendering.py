"""The difference between two runs as text, Markdown and JSON."""

import dataclasses
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.text import format_count
from zerostate.trace_analysis.runs.differences import Change, ChangeKind, Difference
from zerostate.trace_analysis.runs.executions import Operation
from zerostate.units import format_duration

MAX_NAMES: Final = 10
"""Added and removed operations that are listed; JSON has all."""

MAX_MARKDOWN_CHARS: Final = 60_000
"""GitHub rejects comments of more than 65,536 characters."""

_MAX_TEXT_CHARS: Final = 240

_COLUMNS: Final = re.compile(r"\ASELECT (?:DISTINCT )?([^()]{60,}?) FROM ")

_ORDER: Final = {kind: rank for rank, kind in enumerate(ChangeKind)}


def as_json(result: Difference) -> dict[str, object]:
    return {
        "compared": result.compared,
        "regressions": result.regressions,
        "operations": [
            {**operation._asdict(), "changes": list(map(dataclasses.asdict, changes))}
            for operation, changes in _sorted(result)
        ],
        "added": [operation._asdict() for operation in result.added],
        "removed": [operation._asdict() for operation in result.removed],
        "notes": result.notes,
    }


def text_lines(result: Difference) -> Iterator[tuple[str, bool]]:
    """Yield each line, and whether it is a regression, which also has a ``!``."""
    yield _headline(result), False
    for operation, changes in _sorted(result):
        yield from (("", False), (one_line(_name(operation)), False))
        for change in changes:
            mark = "!" if change.is_regression else " "
            line = f"{mark} {_label(change, one_line)}: {_short(change.subject)}"
            yield line, change.is_regression
            if change.detail:
                yield f"      {_short(change.detail)}", False
            if change.location:
                yield f"      at {one_line(change.location)}", False
    for line in _footer(result, one_line):
        yield from (("", False), (line, False))


def markdown_lines(result: Difference) -> Iterator[str]:
    yield f"### {_headline(result)}"
    operations, size = _sorted(result), 0
    for number, (operation, changes) in enumerate(operations):
        lines = ["", f"**{_code(_name(operation))}**", ""]
        for change in changes:
            label = _label(change, _code)
            parts = [f"- **{label}**:" if change.is_regression else f"- {label}:"]
            parts.append(_code(change.subject))
            parts += [f"at {_code(change.location)}"] if change.location else []
            parts += [f"({_code(change.detail)})"] if change.detail else []
            lines.append(" ".join(parts))
        for line in lines:
            if (size := size + len(line) + 1) <= MAX_MARKDOWN_CHARS:
                yield line
        if size > MAX_MARKDOWN_CHARS:
            omitted = format_count(len(operations) - number - 1, "more operation")
            yield from ("", f"Truncated; {omitted} changed.")
            break
    for line in _footer(result, _code):
        yield from ("", line)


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


def _headline(result: Difference) -> str:
    verdict = format_count(result.regressions, "regression")
    changed = sum(map(bool, result.changes.values()))
    return (
        f"{verdict if result.regressions else 'No regressions'};"
        f" {result.compared:,} compared, {changed:,} changed"
    )


def _footer(result: Difference, quote: Callable[[str], str]) -> Iterator[str]:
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
    return (
        f"{operation.name} ({operation.service})"
        if operation.service
        else operation.name
    )


def _label(change: Change, quote: Callable[[str], str]) -> str:
    label = change.kind.replace("_", " ")
    if change.before is None or change.after is None:
        return f"{label}, {quote(change.title)}"
    is_time = change.kind in {ChangeKind.SLOWER, ChangeKind.FASTER}
    before, after = map(
        format_duration if is_time else "{:,}".format, (change.before, change.after)
    )
    return f"{label}, {before} → {after}"


def _short(text: str) -> str:
    """Shorten a long statement; its end has the table and the conditions."""
    if len(text) > _MAX_TEXT_CHARS // 2 and (columns := _COLUMNS.match(text)):
        first, *others = columns[1].split(", ")
        if others:
            rest = f"{first}, … {format_count(len(others), 'more column')}"
            text = text[: columns.start(1)] + rest + text[columns.end(1) :]
    if len(text) > _MAX_TEXT_CHARS:
        text = f"{text[: _MAX_TEXT_CHARS // 2]}…{text[1 - _MAX_TEXT_CHARS // 2 :]}"
    return one_line(text)


def _code(text: str) -> str:
    """Return a code span, in which no text is markup."""
    text = _short(text)
    fence = "`" * (1 + max(map(len, re.findall("`+", text)), default=0))
    return f"{fence} {text} {fence}" if "`" in text or not text else f"`{text}`"
