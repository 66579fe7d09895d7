"""Differential test of the instrumentations that ``zerostate run`` advises."""

import os

import pytest

from interop.run.advised_programs import PROGRAMS
from interop.run.environments import received_spans
from interop.run.test_bundled import compare
from kit.processes.requirements import cannot_run
from zerostate.telemetry.program.advice import SEPARATE

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]


@pytest.mark.parametrize("package", sorted({*SEPARATE.values(), *PROGRAMS}))
def test_advised_package_adds_spans_and_leaves_the_program_unchanged(package, tmp_path):
    source, broker = PROGRAMS[package], os.environ.get("TEST_AMQP_URL", "")
    if "AMQP_URL" in source and not broker:
        cannot_run("rabbitmq", "TEST_AMQP_URL does not name a RabbitMQ for tests")
    receiver = compare("advised", tmp_path, source, AMQP_URL=broker)

    library = package.partition("-")[0]
    assert any(f".{library}" in scope for scope, _ in received_spans(receiver))
    if "pika" in package:
        spans = [span for _, span in received_spans(receiver)]
        assert sum(span.kind == span.SPAN_KIND_PRODUCER for span in spans) == 2
