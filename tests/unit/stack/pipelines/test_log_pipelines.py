import asyncio
import json
from pathlib import Path

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.export.receiver import Receiver
from kit.stack.memory_store import MemoryStore
from kit.stack.pipelines import request
from zerostate.errors import ConfigError, OtlpDecodeError
from zerostate.stack.otlp import Span, ValueMap, logs_from_json
from zerostate.stack.otlp.editable_logs import decode_entries
from zerostate.stack.otlp.protobuf_encode import encode_attributes, encode_value
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.store import Accepted

SPAN = request(Span(b"\1" * 16, b"\2" * 8, name="a"))


class LogStore:
    def __init__(self) -> None:
        self.entries = []

    async def write_protobuf(self, body: bytes) -> Accepted:
        entries = decode_entries(body)
        self.entries += entries
        return Accepted(len(entries))


def logs(*bodies: object) -> bytes:
    """Return records of the services s0, s1, ... with the severities 9, 10, ..."""
    message = ExportLogsServiceRequest()
    for index, body in enumerate(bodies):
        group = message.resource_logs.add(schema_url="schema")
        group.resource.attributes.extend(
            encode_attributes((("service.name", f"s{index}"),))
        )
        group.scope_logs.add().log_records.add(
            time_unix_nano=1,
            trace_id=b"\1" * 16,
            severity_number=9 + index,
            body=encode_value(body),
            attributes=encode_attributes((("n", index),)),
        )
    return message.SerializeToString()


def build(
    store, processors=None, exporters=None, directory=Path(), traces=("zerostate",)
):
    processors, exporters = processors or {}, exporters or {}
    file = {
        "receivers": {"otlp": None, "otlp/logs": None},
        "processors": processors,
        "exporters": {"zerostate": None, **exporters},
        "service": {
            "pipelines": {
                "traces": {"receivers": ["otlp"], "exporters": traces},
                "logs": {
                    "receivers": ["otlp/logs"],
                    "processors": list(processors),
                    "exporters": ["zerostate", *exporters],
                },
            }
        },
    }
    configuration = parse_configuration(json.dumps(file), Path("c.yaml"), {})
    return Pipelines(
        configuration.pipelines,
        MemoryStore(),
        directory,
        log_pipelines=configuration.log_pipelines,
        log_store=store,
    )


def stored(processors: dict, *bodies: object) -> list:
    store = LogStore()
    entry = build(store, processors).log_entry("otlp/logs")
    assert asyncio.run(entry.write_protobuf(logs(*bodies))) == Accepted(len(bodies))
    return store.entries


@pytest.mark.parametrize(
    "condition",
    [
        "log.severity_number < SEVERITY_NUMBER_INFO2",
        r'IsMatch(body, "^\d$")',
        'attributes["n"] == 0',
        'resource.attributes["service.name"] == "s0"',
    ],
)
def test_filter_drops_matching_log_records(condition) -> None:
    [entry] = stored({"filter": {"log_conditions": [condition]}}, "1", "d")
    assert (entry.body, entry.origin.group_message.schema_url) == ("d", "schema")


@pytest.mark.parametrize("selection", [{"log_bodies": ["a"]}, {"services": ["s0"]}])
def test_attributes_edits_the_selected_log_records(selection) -> None:
    settings = {
        "include": {"match_type": "strict", **selection},
        "actions": [{"key": "n", "action": "delete"}],
    }
    entries = stored({"attributes": settings}, "a", "b")
    assert [entry.attribute("n") for entry in entries] == [None, 1]


def test_resource_edits_resource_attributes() -> None:
    action = {"key": "service.name", "value": "shop", "action": "update"}
    [entry] = stored({"resource": {"attributes": [action]}}, "a")
    assert entry.origin.resource.attributes == (("service.name", "shop"),)


def test_redaction_applies_key_rules_inside_log_bodies() -> None:
    settings = {
        "allowed_keys": ["pin", "card"],
        "blocked_key_patterns": ["pin"],
        "blocked_values": ["4111"],
        "summary": "info",
    }
    body = ValueMap((("pin", "1"), ("card", 4111), ("other", "x")))
    [entry] = stored({"redaction": settings}, body)
    assert entry.body == ValueMap((("pin", "****"), ("card", "****")))
    assert entry.attribute("redaction.body.masked.count") == 2
    assert entry.attribute("redaction.body.redacted.count") == 1


def test_receiver_feeds_only_the_pipelines_that_name_it() -> None:
    pipelines = build(LogStore())
    assert pipelines.log_entry("otlp") is None
    with pytest.raises(OtlpDecodeError, match="not part of any traces pipeline"):
        asyncio.run(pipelines.entry("otlp/logs").write_protobuf(SPAN))


@pytest.mark.parametrize(
    ("processors", "exporters", "problem"),
    [
        ({"filter": {"trace_conditions": ["true"]}}, {}, "no conditions for logs"),
        ({"filter": {"log_conditions": ['name == "a"']}}, {}, "name is not supported"),
        ({"groupbytrace": None}, {}, "groupbytrace is not supported"),
        (
            {
                "attributes": {
                    "exclude": {"match_type": "strict", "span_names": ["a"]},
                    "actions": [],
                }
            },
            {},
            "span_names applies only to traces",
        ),
        (
            {},
            {"otlp_http": {"traces_endpoint": "http://a"}},
            "endpoint or logs_endpoint is required",
        ),
    ],
)
def test_settings_that_cannot_apply_to_logs_are_rejected(
    processors, exporters, problem
) -> None:
    with pytest.raises(ConfigError, match=problem):
        build(LogStore(), processors, exporters)


def test_file_exporter_writes_both_signals_to_the_same_file(tmp_path) -> None:
    path = tmp_path / "out.json"

    async def export() -> None:
        pipelines = build(
            LogStore(), {}, {"file": {"path": str(path)}}, traces=["file"]
        )
        running = asyncio.create_task(pipelines.run())
        await pipelines.write_protobuf(SPAN)
        await pipelines.log_entry("otlp/logs").write_protobuf(logs("a"))
        assert (
            pipelines.exporters["file"].sent
            == pipelines.log_exporters["file"].sent
            == 1
        )
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(export())
    spans, records = path.read_bytes().splitlines()
    assert "resourceSpans" in json.loads(spans)
    [entry] = decode_entries(logs_from_json(records, 0))
    assert entry.message == decode_entries(logs("a"))[0].message


def test_queued_log_records_are_delivered_after_a_restart(tmp_path) -> None:
    async def run(endpoint: str, work) -> None:
        exporters = {"otlp_http": {"endpoint": endpoint}}
        pipelines = build(LogStore(), {}, exporters, tmp_path)
        running = asyncio.create_task(pipelines.run())
        await work(pipelines.log_entry("otlp/logs"))
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(
        run(
            f"http://{UNREACHABLE_ADDRESS}",
            lambda entry: entry.write_protobuf(logs("a")),
        )
    )
    with Receiver() as receiver:
        endpoint = f"http://127.0.0.1:{receiver.port}"
        asyncio.run(
            run(endpoint, lambda _: asyncio.to_thread(receiver.wait_for_requests, 1))
        )
        [sent] = receiver.requests
    assert sent.path == "/v1/logs"
    assert [entry.body for entry in decode_entries(sent.payload)] == ["a"]
