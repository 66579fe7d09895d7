"""The first Python example in the README."""

import os
import subprocess
import sys

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.export.receiver import Receiver


def test_readme_example_exports_span():
    program = next(
        block for block in blocks(ROOT / "README.md") if block.language == "python"
    )
    with Receiver() as receiver:
        done = subprocess.run(
            [sys.executable, "-c", program.text],
            env=os.environ | {"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": receiver.url},
            capture_output=True,
            text=True,
            check=False,
        )

    assert (done.returncode, done.stderr) == (0, "")
    (request,) = receiver.requests
    sent = ExportTraceServiceRequest.FromString(request.payload)
    (span,) = sent.resource_spans[0].scope_spans[0].spans
    assert span.name == "checkout"
