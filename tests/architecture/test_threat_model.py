"""Consistency of docs/internals/threat-model.md with the tests and the routes."""

import re

from architecture.repository import ROOT
from zerostate.stack.ui.guard import DESTINATIONS_PREFIX, TRIAGE_PREFIX, WRITING_PATHS


def test_every_threat_cites_existing_tests() -> None:
    text = (ROOT / "docs/internals/threat-model.md").read_text()
    threats = text.partition("## Threats")[2].partition("\n## ")[0]
    tests = "".join(path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    defined = set(re.findall(r"def (test_\w+)\(", tests))

    cited = re.findall(r"`(test_\w+)`", threats)
    assert cited
    assert set(cited) <= defined
    rows = re.findall(r"^\| (?!Threat \|).*", threats, re.MULTILINE)
    assert [row for row in rows if not re.search("`test_|the same \\|$", row)] == []


def test_every_non_get_route_is_classified_as_read_or_write() -> None:
    """A read token must not be able to store anything; see `WRITING_PATHS`."""
    read_only_paths = {"/api/transform", "/api/zs/alerts/check"}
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
