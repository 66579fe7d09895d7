"""The places that a deletion names, because it cannot reach them."""

from pathlib import Path

from zerostate.stack.deletion.remaining_copies import forwarding_exporters
from zerostate.stack.pipelines.config.configuration import parse_configuration

CONFIGURATION = """
receivers:
  otlp:
exporters:
  zerostate:
  file: {path: spans.json}
  debug/counts: {verbosity: basic}
  debug/items: {verbosity: detailed}
  otlp_http: {endpoint: "http://127.0.0.1:1"}
service:
  pipelines:
    traces:
      receivers: [otlp]
      exporters: [zerostate, file, debug/counts, debug/items]
    logs: {receivers: [otlp], exporters: [zerostate, otlp_http]}
"""


def test_exporters_that_copy_the_deleted_signal_are_named():
    pipelines = parse_configuration(CONFIGURATION, Path("c.yaml"), {}).all_pipelines

    assert forwarding_exporters(pipelines, {"traces"}) == ["debug/items", "file"]
    assert forwarding_exporters(pipelines, {"logs"}) == ["otlp_http"]
