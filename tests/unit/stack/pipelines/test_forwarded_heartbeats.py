"""The spans inside heartbeats pass through the processors before a logs pipeline gets them."""

import asyncio
import json
from base64 import b64decode
from dataclasses import replace
from pathlib import Path

import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, LogsData

from kit.stack.memory_store import MemoryStore
from kit.stack.pipelines import spans_of
from kit.stack.running import heartbeat, logs_request
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import Resource, decode_json, running_reports
from zerostate.stack.otlp.attribute_changes import encode_attributes
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.store import Accepted

PROCESSORS = {
    "redaction": {"allow_all_keys": True, "blocked_key_patterns": ["email"]},
    "attributes": {"actions": [{"key": "email", "action": "hash"}]},
    "transform": {"trace_statements": ['delete_key(span.attributes, "email")']},
    "transform/logs": {"log_statements": ['delete_key(resource.attributes, "user")']},
    "filter": {"trace_conditions": ['span.name == "private"']},
}
PAY = span(1, 1, "pay", attributes=(("email", "jane"), ("amount", 3)))


class LogStore:
    async def write_protobuf(self, body):
        self.records = [
            record
            for group in LogsData.FromString(body).resource_logs
            for scope in group.scope_logs
            for record in scope.log_records
        ]
        return Accepted(len(self.records))


def forward(pipelines, *records, resource=()):
    """Return the records that leave the logs pipeline, and the response to the client."""
    file = {
        "receivers": {"otlp": None},
        "processors": PROCESSORS,
        "exporters": {"zerostate": None, "debug": None},
        "service": {
            "pipelines": {
                name: {
                    "receivers": ["otlp"],
                    "processors": processors,
                    "exporters": ["zerostate" if name == "logs" else "debug"],
                }
                for name, processors in ({"logs": []} | pipelines).items()
            }
        },
    }
    parsed, store = parse_configuration(json.dumps(file), Path("c.yaml")), LogStore()
    entry = Pipelines(
        parsed.pipelines,
        MemoryStore(),
        log_pipelines=parsed.log_pipelines,
        log_store=store,
    ).log_entry("otlp")
    request = LogsData.FromString(logs_request(*records))
    request.resource_logs[0].resource.attributes.extend(encode_attributes(resource))
    accepted = asyncio.run(entry.write_protobuf(request.SerializeToString()))
    return store.records, accepted


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize(
    "pipelines",
    [
        {"traces": ["redaction"]},
        {"traces": ["attributes"]},
        {"traces": ["transform"]},
        {"traces": [], "traces/vendor": ["redaction"]},
        {"traces": [], "logs": ["redaction"]},
        {"logs": ["attributes"]},
    ],
    ids=str,
)
def test_heartbeat_loses_the_secret_and_keeps_its_encoding(pipelines, as_json):
    sent = heartbeat(of_service("shop", PAY), as_json=as_json)

    [record], _ = forward(pipelines, sent)

    text = record.body.string_value
    body = decode_json(text.encode()).batch.payload if as_json else b64decode(text)
    [(*_, forwarded)] = spans_of(body)
    assert b"jane" not in body
    assert (forwarded.name, dict(forwarded.attributes)["amount"]) == ("pay", 3)
    assert record.attributes == sent.attributes


def test_filtered_and_malformed_heartbeats_are_not_forwarded():
    private = heartbeat(of_service("shop", span(1, 2, "private")))
    malformed = heartbeat(of_service("shop", PAY))
    malformed.body.string_value = malformed.body.string_value[:-5]
    ordinary = LogRecord(time_unix_nano=1, body={"string_value": "partial.event"})

    records, accepted = forward({"traces": ["filter"]}, private, ordinary, malformed)

    assert records == [ordinary]
    assert accepted.rejected_spans == 1
    assert "must be TracesData" in accepted.rejected_because


def test_heartbeat_is_unchanged_without_processors():
    sent = heartbeat(of_service("shop", PAY), time_ns=1)

    assert forward({"traces": []}, sent)[0] == [sent]


def test_resource_of_the_log_record_is_not_copied_into_the_heartbeat():
    sent = heartbeat(replace(of_service("shop", PAY), resource=Resource(())))
    pipelines = {"traces": ["filter"], "logs": ["transform/logs"]}

    [record], _ = forward(pipelines, sent, resource=(("user", "joe"),))

    body = b64decode(record.body.string_value)
    assert b"pay" in body
    assert b"joe" not in body


def test_copies_of_a_large_resource_are_limited(monkeypatch):
    monkeypatch.setattr(running_reports, "MAX_GROWTH_BYTES", 2500)
    sent = heartbeat(replace(of_service("shop", PAY), resource=Resource(())))

    records, accepted = forward(
        {"traces": ["filter"]}, *[sent] * 5, resource=(("large", "x" * 1000),)
    )

    assert (len(records), accepted.rejected_spans) == (3, 2)
    assert "too many heartbeats" in accepted.rejected_because
