"""Consistency of docs/internals/threat-model.md with the tests and the routes."""

import re

from architecture.repository import ROOT
from zerostate.stack.ui.guard import DESTINATIONS_PREFIX, TRIAGE_PREFIX, WRITING_PATHS


def test_threats_and_the_marks_of_tests_match() -> None:
    text = (ROOT / "docs/internals/threat-model.md").read_text()
    threats = re.findall(r"^\| (?!Id \|)`?([^`|]+)", text, re.MULTILINE)
    tests = "".join(path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    marked = re.findall(r'^ *@pytest\.mark\.threat\("(.+)"\)$', tests, re.MULTILINE)

    assert threats
    assert sorted(threats) == sorted(set(marked))


def test_every_non_get_route_is_classified_as_read_or_write() -> None:
    """A read token must not be able to store anything; see `WRITING_PATHS`."""
    read_only_paths = {"/api/transform", "/api/zs/alerts/check", "/api/zs/stack-parts"}
    stack = ROOT / "src/zerostate/stack"
    source = "".join(
        path.read_text()
        for path in stack.rglob("*.py")
        if "collector" not in path.relative_to(stack).parts
    )
    routes = re.findall(r'Route\(\s*"([^"]+)",[^\["]*methods=\["(\w+)"', source)
    paths = {path for path, method in routes if method != "GET"}
    triage_paths = {path for path in paths if path.startswith(TRIAGE_PREFIX)}
    notify_paths = {path for path in paths if path.startswith(DESTINATIONS_PREFIX)}

    assert triage_paths
    assert notify_paths
    assert paths - triage_paths - notify_paths == read_only_paths | WRITING_PATHS
