"""The hint that a silence matches nothing."""

import pytest

from kit.stack.alerts import rules
from zerostate.stack.alerts.silence_hints import mismatch_hint
from zerostate.trace_analysis.labels.service_directory import Lifetime, ServiceDirectory

_RULES = """
groups:
  - name: all
    rules:
      - alert: Errors
        expr: "{ status = error } | rate() by (span.http.route) > 1"
        labels: { severity: page, service: billing }
      - alert: ErrorLogs
        expr: log_records{service="nginx", environment="edge"} > 0
"""


def _hint(labels):
    services = ServiceDirectory([Lifetime("prod", "mail", "eu", 0, 1)])
    return mismatch_hint(labels, [rule for _, rule in rules(_RULES).rules()], services)


@pytest.mark.parametrize(
    ("labels", "ending"),
    [
        ({"servce": "mail"}, "has the label 'servce'. Did you mean 'service'?"),
        ({"service": "a,b"}, "add one silence for each."),
        ({"service": "mail", "environment": "Prod"}, "Did you mean 'prod'?"),
        ({"alertname": "Error"}, "Did you mean 'Errors'?"),
        ({"service": "shop"}, "no known service is 'shop'."),
    ],
)
def test_silence_that_matches_nothing_has_a_hint(labels, ending):
    assert _hint(labels).endswith(ending)


@pytest.mark.parametrize(
    "labels",
    [
        {"service": "mail", "environment": "prod"},
        {"service": "eu/mail", "alertname": "ZeroStateIncident"},
        {"service": "billing", "severity": "page"},
        {"alertname": "Errors", "http.route": "/a,b/*"},
        {"service": "nginx", "environment": "edge"},
        {"id": "1f0c52aa"},
        {},
    ],
)
def test_silence_that_can_match_has_no_hint(labels):
    assert not _hint(labels)
