"""pytest plugin that skips test modules whose imports go beyond the telemetry library.

The environments of tools/platforms/test_versions.sh contain only the library. A missing dependency of
the library itself is still an error.
"""

import re

import pytest

MISSING = re.compile(r"No module named '([\w.]+)'")
REQUIRED = re.compile(
    r"zerostate\.telemetry|grpc|structlog|zstandard"
    r"|opentelemetry(?!\.(exporter|instrumentation|propagators)\b)"
)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    report = yield
    missing = MISSING.search(str(report.longrepr)) if report.failed else None
    if missing and not REQUIRED.match(missing[1]):
        report.outcome = "skipped"
        report.longrepr = (str(collector.path), 0, f"needs {missing[1]}")
    return report
