"""pytest plugin that runs a part of the tests: ``--cost CLASS``, ``--shard I/N`` and ``--rotate SEED``.

Every test has exactly one class and one shard, so the parts add up to the whole suite.
So do the runs with `TURNS` consecutive seeds. The class also determines its timeout.
"""

import re
import zlib
from argparse import ArgumentTypeError
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Final

import pytest

EXPENSIVE_TESTS: Final = Path(__file__).parents[1] / "expensive.txt"

LONG_TIMEOUT_S: Final = 600.0
"""Default timeout of a slow or expensive test.

It shares its core with others of its kind, and in a fresh clone it may have to build or
install what it tests.
"""

TURNS: Final = 4
"""Number of runs among which the slow variants with the mark ``rotated`` are divided."""


def parse_patterns(text: str) -> tuple[str, ...]:
    lines = text.splitlines()
    return tuple(line for line in lines if line and not line.startswith("#"))


@cache
def patterns() -> tuple[str, ...]:
    return parse_patterns(EXPENSIVE_TESTS.read_text(encoding="utf-8"))


@cache
def _rules_of(file: str, listed: tuple[str, ...]) -> list[tuple[str, str]]:
    """Return the patterns of test names that apply to a file, each with its class."""
    rules = []
    for pattern in listed:
        files, _, names = pattern.removeprefix("!").partition("::")
        if fnmatchcase(file, files):
            cost = "cheap" if pattern.startswith("!") else "expensive"
            rules.append((names or "*", cost))
    return rules


def listed_cost(node_id: str, listed: tuple[str, ...]) -> str | None:
    """Return the class that the last matching pattern gives a test, if any matches."""
    file, _, name = node_id.removeprefix("tests/").partition("::")
    function = name.partition("[")[0]
    for names, cost in reversed(_rules_of(file, listed)):
        if names == function or fnmatchcase(name, names):
            return cost
    return None


def cost_of(node_id: str) -> str:
    return listed_cost(node_id, patterns()) or "cheap"


def shard_of(node_id: str, count: int) -> int:
    """Return a number from 1 to `count`. The tests of a file share fixtures, and so a shard."""
    return 1 + zlib.crc32(node_id.partition("::")[0].encode()) % count


def _is_due(item: pytest.Item, seed: int | None) -> bool:
    """Return whether it is the turn of a test, which the numbers of its marks determine."""
    numbers = [mark.args[0] for mark in item.iter_markers("rotated")]
    if seed is None or not numbers or not item.get_closest_marker("slow"):
        return True
    # The offset spreads files over the turns. A file's tests with one number share fixtures.
    offset = zlib.crc32(item.path.name.encode())
    return (offset + sum(numbers) - seed) % TURNS == 0


def _parse_shard(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"([0-9]+)/([0-9]+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise ArgumentTypeError(f"expected I/N with I from 1 to N, not {text!r}")
    return int(match[1]), int(match[2])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--cost",
        choices=("cheap", "expensive"),
        help="run only the tests of this class, unless paths or -k select tests",
    )
    parser.addoption(
        "--shard", type=_parse_shard, default=(1, 1), help="run one part, such as 2/6"
    )
    parser.addoption(
        "--rotate",
        type=int,
        metavar="SEED",
        help="run only this seed's rotated variants, unless paths or -k select tests",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        f"rotated(number): a slow variant that `make test-slow` runs with 1 of {TURNS} seeds",
    )


def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> None:
    option = config.option
    is_named = option.file_or_dir or option.keyword
    cost, seed = (None, None) if is_named else (option.cost, option.rotate)
    shard, count = option.shard
    selected, deselected = [], []
    for item in items:
        own_cost = cost_of(item.nodeid)
        is_long = own_cost == "expensive" or item.get_closest_marker("slow")
        if is_long and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S))
        has_cost = cost in (None, own_cost)
        has_shard = shard_of(item.nodeid, count) == shard
        is_selected = has_cost and has_shard and _is_due(item, seed)
        (selected if is_selected else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
