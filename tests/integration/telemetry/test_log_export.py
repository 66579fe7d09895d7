"""Log records survive a fork and the exit of the process."""

import subprocess
import sys

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from kit.export.receiver import Receiver

PROGRAM = """
import logging, os, sys
from zerostate import TelemetryConfig, init_tracer

config = TelemetryConfig(
    service_name="shop", otlp_endpoint=sys.argv[1], resource_attributes={"password": "x"}
)
telemetry = init_tracer(config)
telemetry.send_logs()
logging.warning("parent")
if (pid := os.fork()) == 0:
    logging.warning("child")
    telemetry.force_flush()
    os._exit(telemetry.log_stats().destinations["logs"].exported - 1)
sys.exit(os.waitpid(pid, 0)[1] != 0)
"""


def test_parent_and_forked_child_export_their_records_once():
    with Receiver() as receiver:
        endpoint = receiver.url.removesuffix("/v1/traces")
        subprocess.run(
            [sys.executable, "-c", PROGRAM, endpoint], check=True, timeout=60
        )

    messages, pids = [], set()
    for request in receiver.requests:
        (group,) = ExportLogsServiceRequest.FromString(request.payload).resource_logs
        resource = {pair.key: pair.value for pair in group.resource.attributes}
        assert resource["password"].string_value == "[redacted]"
        pids.add(resource["process.pid"].int_value)
        messages += [
            record.body.string_value for record in group.scope_logs[0].log_records
        ]
    assert sorted(messages) == ["child", "parent"]
    assert len(pids) == 2
