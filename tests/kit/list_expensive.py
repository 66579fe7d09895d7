"""Command that regenerates the end of ``tests/expensive.txt`` from the record of `kit.costs`.

The rules above `MARKER` are retained, and the tests that they match are not listed again.
A file without recorded tests retains its lines. Any other is judged by its recorded tests alone.
"""

import re
from argparse import ArgumentParser
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kit.costs import RECORD, Cost, read_record
from kit.selection import EXPENSIVE_TESTS, listed_cost, parse_patterns

MARKER: Final = (
    "# `make expensive-list` generates the following lines from recorded CPU times.\n"
)

MAX_CPU_S: Final = 0.4
"""A test function that takes longer is listed, and a file that takes less never is."""

MAX_MEAN_CPU_S: Final = 0.05
"""A file whose tests take longer on average, including their fixtures, is listed."""

MAX_WALL_S: Final = 15.0
"""A test that takes longer is listed, because it waits or uses processes that are not measured."""


def regenerated(text: str, record: Mapping[str, Cost], tests: Path) -> str:
    """Return the list with new generated lines, given the directory of the tests.

    Raises:
        ValueError: `text` lacks `MARKER`.
    """
    rules, generated = text.split(MARKER)
    patterns = parse_patterns(rules)
    by_file = defaultdict[str, dict[str, Cost]](dict)
    for node_id, cost in record.items():
        file, _, name = node_id.removeprefix("tests/").partition("::")
        if listed_cost(node_id, patterns) is None:
            by_file[file][name] = cost
    lines = [
        line
        for line in parse_patterns(generated)
        if line.partition("::")[0] not in by_file
    ]
    for file, costs in by_file.items():
        if (tests / file).exists():
            lines += _lines_of(file, costs, (tests / file).read_text(encoding="utf-8"))
    lines = [line for line in lines if (tests / line.partition("::")[0]).exists()]
    return rules + MARKER + "".join(f"{line}\n" for line in sorted(lines))


def _function_of(name: str) -> str:
    return name.partition("[")[0]


def _existing(costs: Mapping[str, Cost], source: str) -> dict[str, Cost]:
    """Omit the tests that have been renamed or deleted since they were recorded."""
    identifiers = set(re.findall(r"\w+", source))
    return {
        name: cost
        for name, cost in costs.items()
        if _function_of(name).partition("::")[0] in identifiers
    }


def _lines_of(file: str, recorded: Mapping[str, Cost], source: str) -> list[str]:
    costs = _existing(recorded, source)
    total_s = sum(cost.call_s + cost.fixtures_s for cost in costs.values())
    if total_s > max(MAX_CPU_S, MAX_MEAN_CPU_S * len(costs)):
        return [file]
    # Listing a test for its fixtures would only move their cost to the next test.
    functions = {
        _function_of(name)
        for name, cost in costs.items()
        if cost.call_s > MAX_CPU_S or cost.wall_s > MAX_WALL_S
    }
    # A line can name only a function of the file, which excludes a state machine.
    if any(f"def {function}(" not in source for function in functions):
        return [file]
    return [f"{file}::{function}" for function in functions]


def main() -> None:
    tests = EXPENSIVE_TESTS.parent
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("record", nargs="?", type=Path, default=tests.parent / RECORD)
    path = parser.parse_args().record
    if not path.exists():
        parser.error(f"{path} does not exist; run `make test test-expensive` first")
    text = EXPENSIVE_TESTS.read_text(encoding="utf-8")
    text = regenerated(text, read_record(path), tests)
    EXPENSIVE_TESTS.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
