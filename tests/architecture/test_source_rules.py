"""Rules from CONTRIBUTING.md that ruff and mypy do not enforce."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from architecture.repository import ROOT, committed_files, package_files, python_files
from interop.prettier import javascript_files

MAX_FILE_LINES = 800
MAX_TODOS = 0
"""Number of `TODO(why)` comments. Raise it in the change that adds one."""

THIS_FILE = Path(__file__)


def name(path: Path) -> str:
    return str(path.relative_to(ROOT))


def broad_handlers(tree: ast.AST) -> Iterator[ast.ExceptHandler]:
    for node in ast.walk(tree):
        if isinstance(node, ast.ExceptHandler):
            caught = ast.unparse(node.type) if node.type else "BaseException"
            if re.search(r"\b(Base)?Exception\b", caught):
                yield node


def is_silent(handler: ast.ExceptHandler) -> bool:
    return all(isinstance(line, ast.Pass | ast.Continue) for line in handler.body)


def test_no_broad_except_is_silent() -> None:
    silent = [
        f"{name(path)}:{node.lineno}"
        for path in package_files()
        if "except" in (text := path.read_text())
        for node in broad_handlers(ast.parse(text))
        if is_silent(node)
    ]

    assert silent == []


def test_silent_handler_is_detected() -> None:
    silent = ast.parse("try:\n    f()\nexcept (OSError, Exception):\n    pass\n")
    logging_handler = ast.parse(
        "try:\n    f()\nexcept Exception:\n    log()\n    raise\n"
    )

    assert [is_silent(node) for node in broad_handlers(silent)] == [True]
    assert [is_silent(node) for node in broad_handlers(logging_handler)] == [False]


def test_no_file_exceeds_the_line_limit() -> None:
    too_long = {
        name(path): lines
        for path in (*python_files(), *javascript_files())
        if (lines := len(path.read_text().splitlines())) > MAX_FILE_LINES
    }

    assert too_long == {}


def test_every_todo_has_a_reason_and_is_counted() -> None:
    todos = [
        f"{name(path)}: {line.strip()}"
        for path in python_files()
        if path != THIS_FILE
        for line in path.read_text().splitlines()
        if re.search(r"#.*\b(TODO|FIXME|XXX)\b", line)
    ]

    assert [todo for todo in todos if not re.search(r"TODO\(.+\)", todo)] == []
    assert len(todos) == MAX_TODOS, todos


def test_every_suppression_names_its_rule_and_its_reason() -> None:
    suppression = re.compile(r"#\s*(?:noqa|type:\s*ignore)\b.*")
    reasoned = re.compile(
        r"#\s*(?:noqa:\s*[A-Z]+\d+\b(?:,\s*[A-Z]+\d+\b)*|type:\s*ignore\[[\w, -]+\])"
        r"\s*[#:-]?\s*\S.{3,}"
    )
    bare = [
        f"{name(path)}:{number}: {match.group()}"
        for path in python_files()
        if path != THIS_FILE
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if (match := suppression.search(line)) and not reasoned.search(match.group())
    ]

    assert bare == []


# Concatenated, so that this file does not match its own patterns.
FORBIDDEN_PATTERNS = {
    "registry host": re.compile(
        "|".join(
            re.escape(host)
            for host in (
                "pypi" + ".org",
                "files.python" + "hosted.org",
                "registry." + "npmjs.org",
                "proxy." + "golang.org",
                "crates" + ".io",
            )
        )
    ),
    "machine-specific path": re.compile("(?<![\\w.])/(?:work|root|tmp/zs)/" + r"\w"),
}


@pytest.mark.parametrize("kind", FORBIDDEN_PATTERNS)
def test_committed_files_contain_no_forbidden_string(kind: str) -> None:
    violations = []
    for path in committed_files():
        try:
            text = path.read_text()
        except UnicodeDecodeError:
            continue  # a binary file
        if match := FORBIDDEN_PATTERNS[kind].search(text):
            violations.append(f"{name(path)}: {match.group()}")

    assert violations == []
