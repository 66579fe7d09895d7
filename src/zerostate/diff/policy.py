"""A project's decisions about what fails ``zerostate diff --check``, from pyproject.toml."""

import re
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from zerostate._base.settings_file import no_such_setting, read_text
from zerostate.errors import ConfigError
from zerostate.trace_analysis.findings.finding import FindingKind
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.statements.folding import fold_repetitions
from zerostate.trace_analysis.runs.differences import Change, ChangeKind, Difference
from zerostate.trace_analysis.runs.executions import Operation

MIN_ITERATIONS: Final = 2
"""A new loop counts as N+1 from this many calls, because tests have little data."""

_TABLE: Final = "tool.zerostate.diff"
_CATEGORIES: Final = ("n-plus-one", "calls", "findings", "errors")
_KEYS: Final = ("fail-on", "ignore-statements", "ignore-paths")
_LOOPS: Final = {
    FindingKind.N_PLUS_ONE_QUERY,
    FindingKind.N_PLUS_ONE_CALL,
    FindingKind.REPEATED_CALL,
}
_PLACE: Final = re.compile(r"(.+?)(?::\d+)?(?: in (\S+))?")


@dataclass(frozen=True, slots=True)
class Policy:
    fail_on: Sequence[str] = _CATEGORIES
    ignore_statements: Sequence[str] = ()
    ignore_paths: Sequence[str] = ()

    def apply(self, result: Difference) -> None:
        """Remove the ignored changes, and unmark the regressions that do not fail the check."""
        ignored = 0
        for operation, changes in result.changes.items():
            kept = [each for each in changes if not self._ignores(operation, each)]
            ignored += sum(e.is_regression for e in changes if e not in kept)
            changes[:] = (
                replace(each, is_regression=False)
                if _categories(each).isdisjoint(self.fail_on)
                else each
                for each in kept
            )
        if ignored:
            noun = "regression" if ignored == 1 else "regressions"
            result.notes.append(f"pyproject.toml ignores {ignored:,} {noun}.")

    def _ignores(self, operation: Operation, change: Change) -> bool:
        places = filter(
            None, map(_PLACE.fullmatch, (change.location, *change.frames[:1]))
        )
        names = [name for each in places for name in (each[1], f"{each[1]}::{each[2]}")]
        if not operation.service:
            names += _names_of_test(operation.name)
        return any(
            # A pattern may be pasted from a query log, with its casts and repetitions.
            _contains(statement, pattern)
            or _contains(statement, fold_repetitions(pattern))
            for pattern in self.ignore_statements
            for statement in (change.subject, readable_name(change.subject))
        ) or any(
            _is_within(name, pattern) for name in names for pattern in self.ignore_paths
        )


def read_policy(directory: Path) -> Policy:
    """Read the nearest pyproject.toml that has the table, up to the root of the repository.

    Raises:
        ConfigError: A file or a setting is invalid.
    """
    for parent in (directory, *directory.parents):
        path = parent / "pyproject.toml"
        if path.is_file() and (table := _read_table(path)) is not None:
            return _policy(table, f"{path}: [{_TABLE}]")
        if (parent / ".git").exists():
            break
    return Policy()


def _read_table(path: Path) -> object:
    try:
        table: object = tomllib.loads(read_text(path))
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{path}: {error}") from error
    for name in _TABLE.split("."):
        table = table.get(name) if isinstance(table, dict) else None
    return table


def _policy(table: object, source: str) -> Policy:
    if not isinstance(table, dict):
        raise ConfigError(f"{source} must be a table")
    settings = {}
    for name, value in table.items():
        key, items = (
            name.replace("_", "-"),
            [value] if isinstance(value, str) else value,
        )
        if key not in _KEYS:
            raise ConfigError(f"{source}: {name}: {no_such_setting(key, _KEYS)}")
        if not isinstance(items, list) or not all(
            isinstance(item, str) and item.strip() for item in items
        ):
            raise ConfigError(f"{source}: {name}: expected a list of non-empty strings")
        if key == "fail-on" and (unknown := sorted({*items} - {*_CATEGORIES})):
            expected = ", ".join(_CATEGORIES)
            raise ConfigError(f"{source}: {name}: {unknown[0]!r} is not in {expected}")
        settings[key.replace("-", "_")] = items
    return Policy(**settings)


def _names_of_test(name: str) -> list[str]:
    """Return the id of a test, also without its parameters, and the files that may have it."""
    if "::" in name:
        return [name, name.partition("[")[0], name.partition("::")[0]]
    # unittest's id does not show where the name of the module ends.
    parts = name.split(".")
    return [name, *("/".join(parts[:end]) + ".py" for end in range(1, len(parts)))]


def _categories(change: Change) -> set[str]:
    if change.kind is ChangeKind.NEW_ERROR:
        return {"errors"}
    if change.kind is ChangeKind.NEW_FINDING:
        return {"findings", "n-plus-one"} if change.finding in _LOOPS else {"findings"}
    return {"calls", "n-plus-one"} if change.iterations >= MIN_ITERATIONS else {"calls"}


def _contains(statement: str, pattern: str) -> bool:
    """Return whether the parts of `pattern` between stars occur in order."""
    text, position = _normalise(statement), 0
    # A report abbreviates a statement with an ellipsis, and users paste it.
    for part in re.split(r"\*|, … [\d,]+ more columns?|…", _normalise(pattern)):
        if (position := text.find(part, position)) < 0:
            return False
        position += len(part)
    return True


def _normalise(statement: str) -> str:
    return " ".join(re.sub(r'["`]', "", statement).lower().split())


def _is_within(file: str, pattern: str) -> bool:
    """Match a file or one of its directories, at any depth like a pattern of Git's."""
    pattern = (
        pattern.replace("\\", "/").removeprefix("./").removeprefix("**/").strip("/")
    )
    return file == pattern or fnmatchcase(f"/{file}/", f"*/{pattern}/*")
