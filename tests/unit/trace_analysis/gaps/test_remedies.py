"""A remedy fits the instrumentation that a service uses."""

import pytest

from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.remedies import remedy_for


@pytest.mark.parametrize("kind", [GapKind.LOGS, GapKind.CALLS])
def test_remedy_assumes_the_java_agent_only_if_it_sent_spans(kind):
    assert "agent" in remedy_for(kind, ["io.opentelemetry.tomcat-10.0"], "java")
    assert "agent" not in remedy_for(kind, ["io.vertx"], "java")
