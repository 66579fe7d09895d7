"""The forwarding example of the metrics guide, against a local OTLP receiver."""

import asyncio
import re
from pathlib import Path

import yaml

from kit.export.receiver import Receiver
from kit.stack.memory_store import MemoryStore
from kit.stack.metrics import metric_request, point
from zerostate.stack.otlp.metric_points import decode_points
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration

GUIDE = Path(__file__).parents[3] / "docs/operate/pipelines.md"


def test_example_keeps_token_types_apart_and_adds_up_masked_series(tmp_path):
    blocks = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    file = yaml.safe_load(next(block for block in blocks if "/prometheus" in block))
    points = [
        point(0, 1, value, {"gen_ai.token.type": kind, "api_token": token})
        for value, kind, token in [(1, "in", "a"), (2, "in", "b"), (4, "out", "a")]
    ]
    with Receiver() as receiver:
        file["exporters"]["otlp_http/prometheus"] = {
            "endpoint": f"http://127.0.0.1:{receiver.port}",
            "sending_queue": {"enabled": False},
        }
        file["service"]["pipelines"]["metrics"]["exporters"].remove("zerostate")
        parsed = parse_configuration(yaml.safe_dump(file), Path("c.yaml"))

        async def send():
            pipelines = Pipelines(
                (), MemoryStore(), tmp_path, metric_pipelines=parsed.metric_pipelines
            )
            running = asyncio.create_task(pipelines.run())
            body = metric_request("counter", points)
            await pipelines.metric_entry("otlp").write_protobuf(body)
            running.cancel()
            await asyncio.wait([running])

        asyncio.run(send())
        [request] = receiver.requests

    assert [
        (
            p.attribute("gen_ai.token.type"),
            p.attribute("api_token"),
            p.message.as_double,
        )
        for p in decode_points(request.payload)
    ] == [("in", "****", 3), ("out", "****", 4)]
