"""Attaches peer logs to the reports of failed tests."""

from collections.abc import Generator
from pathlib import Path

import pytest

LOG_TAIL_BYTES = 4_000
"""Length of each log's tail in a report. The full log stays in the test's directory."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the tail of each peer's log to the report of a failed test."""
    report = yield
    directory = getattr(item, "funcargs", {}).get("tmp_path")
    if report.when == "call" and report.failed and isinstance(directory, Path):
        for log in sorted(directory.glob("**/log")):
            tail = log.read_bytes()[-LOG_TAIL_BYTES:].decode(errors="replace")
            report.sections.append((f"log of {log.parent.name} ({log})", tail))
    return report
