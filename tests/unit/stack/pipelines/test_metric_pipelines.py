import asyncio
import json
from pathlib import Path

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.metrics import metric_json, metric_request, point, time_ns
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.json_codec.metric_json import (
    metrics_from_json,
    metrics_to_json,
)
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.store import Accepted

REDACTION = {"redaction": {"allow_all_keys": True, "blocked_values": ["s3cret"]}}
DELETION = {"attributes": {"actions": [{"key": "user", "action": "delete"}]}}


class Recorder:
    def __init__(self) -> None:
        self.bodies = []

    async def write_protobuf(self, body: bytes) -> Accepted:
        self.bodies.append(body)
        return Accepted(1)


def configure(processors, for_traces=(), for_metrics=(), exporters=None):
    exporters = {"zerostate": None, **(exporters or {})}
    common = {"receivers": ["otlp"], "exporters": list(exporters)}
    pipelines = {
        "traces": {**common, "processors": list(for_traces)},
        "logs": {**common, "processors": list(for_traces)},
        "metrics": {**common, "processors": list(for_metrics)},
    }
    file = {
        "receivers": {"otlp": None},
        "processors": processors,
        "exporters": exporters,
        "service": {"pipelines": pipelines},
    }
    return parse_configuration(json.dumps(file), Path("c.yaml"), {})


@pytest.mark.parametrize("processors", [REDACTION, DELETION])
def test_processors_remove_secrets_from_points_and_exemplars(processors, tmp_path):
    secret = point(0, 1, 5, {"user": "s3cret", "route": "/"})
    exemplar = {"timeUnixNano": time_ns(1), "asInt": 1, "traceId": "ab" * 16}
    secret["exemplars"] = [exemplar | {"filteredAttributes": secret["attributes"]}]
    path, store = tmp_path / "out.jsonl", Recorder()
    configuration = configure(
        processors, processors, processors, {"file": {"path": str(path)}}
    )
    pipelines = Pipelines(
        configuration.pipelines,
        MemoryStore(),
        tmp_path,
        metric_pipelines=configuration.metric_pipelines,
        metric_store=store,
    )

    async def scenario():
        running = asyncio.create_task(pipelines.run())
        entry = pipelines.metric_entry("otlp")
        await entry.write_protobuf(metric_request("counter", [secret]))
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(scenario())

    [stored] = store.bodies
    assert configuration.left_out == ()
    assert b"s3cret" not in stored
    assert stored.count(b"route") == 2
    assert json.loads(path.read_text()) == metrics_to_json(stored)
    assert "ab" * 16 in path.read_text()


@pytest.mark.parametrize(
    ("processors", "warning"),
    [
        (REDACTION, "its metrics reach zerostate unredacted"),
        (DELETION, "pipeline metrics lacks attributes"),
    ],
)
def test_metrics_pipeline_that_bypasses_redaction_is_reported(processors, warning):
    [reported] = configure(processors, for_traces=processors).left_out
    assert warning in reported


@pytest.mark.parametrize("name", ["cumulativetodelta", "transform"])
def test_unsupported_processor_disables_only_the_metrics_pipeline(name):
    configuration = configure({name: None}, for_metrics=[name])
    assert configuration.pipelines
    assert not configuration.metric_pipelines
    warning, dropped = configuration.left_out
    assert dropped.startswith("receivers.otlp drops metrics: ")
    assert warning.startswith("pipeline metrics is disabled: ")
    assert name in warning


@pytest.mark.parametrize(
    "body",
    [
        b'{"resourceMetrics": 1}',
        b'{"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"sum": 3}]}]}]}',
        metric_json("gauge", [{"asDouble": "many"}]),
        metric_json("gauge", [{"exemplars": [{"traceId": 7}]}]),
    ],
)
def test_malformed_json_is_rejected(body):
    with pytest.raises(OtlpDecodeError):
        metrics_from_json(body)
