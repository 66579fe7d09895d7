"""Varied requests, and a runner that passes one through a single processor."""

import asyncio
import random
from pathlib import Path

import yaml
from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.stack.memory_store import MemoryStore
from zerostate.stack.otlp.attribute_changes import parse_request
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.ottl.values import write_map, write_value

STATES = (
    "",
    "",
    "",
    "a=b",
    "ot=th:8",
    "ot=th:4;x:y,a=b",
    "ot=rv:f0000000000000",
    "ot=th:zz",
    "?",
)
PRIORITIES = (None,) * 8 + (0, 1, -1, "1", "0", 0.5, "x")


def varied_request(signal: str, count: int) -> bytes:
    """Return a deterministic request with `count` items for each of two services."""
    rng = random.Random(7)
    is_logs = signal == "logs"
    request = ExportLogsServiceRequest() if is_logs else ExportTraceServiceRequest()
    for service in ("cart", "pay"):
        group = (request.resource_logs if is_logs else request.resource_spans).add()
        write_map(group.resource.attributes, {"service.name": service, "zone": "a"})
        block = (group.scope_logs if is_logs else group.scope_spans).add()
        block.scope.name = "lib"
        for number in range(count):
            item = (block.log_records if is_logs else block.spans).add(
                trace_id=rng.randbytes(16), span_id=rng.randbytes(8)
            )
            attributes = {
                "n": number,
                "ratio": number / 4,
                "url": f"/users/{number}/é?token=abc",
                "user.email": "a@example.com",
                "tags": ["x", "y"],
                "nested": {"k": "v"},
            }
            if (priority := rng.choice(PRIORITIES)) is not None:
                attributes["sampling.priority"] = priority
            write_map(item.attributes, attributes)
            (_fill_record if is_logs else _fill_span)(item, number, rng)
    return request.SerializeToString()


def _fill_span(span, number: int, rng: random.Random) -> None:
    span.name, span.kind = f"GET /{number % 3}", 1 + number % 3
    span.trace_state = rng.choice(STATES)
    span.status.code = number % 3
    span.start_time_unix_nano = 10**18
    span.end_time_unix_nano = 10**18 + number * 10**8
    for name in ("retry", "exception"):
        write_map(span.events.add(name=name).attributes, {"message": "password=x"})


def _fill_record(record, number: int, rng: random.Random) -> None:
    record.time_unix_nano, record.severity_number = 10**18, number % 6 * 4
    bodies = ('{"level": "warn", "code": 7}', "login password=x", {"k": "v", "pin": 1})
    write_value(record.body, bodies[number % 3])
    if rng.random() < 0.2:
        record.trace_id = b""


def configuration(name: str, settings: object, signal: str, path: Path) -> dict:
    """Return a configuration whose only pipeline writes the processor's output to `path`."""
    stages = {"receivers": ["otlp"], "processors": [name], "exporters": ["file"]}
    return {
        "receivers": {"otlp": None},
        "processors": {name: settings},
        "exporters": {"file": {"path": str(path), "format": "proto"}},
        "service": {"pipelines": {signal: stages}},
    }


async def processed(
    name: str, settings: object, signal: str, body: bytes, path: Path
) -> list[dict]:
    """Return the items that the stack's processor forwards."""
    text = yaml.safe_dump(configuration(name, settings, signal, path))
    file = parse_configuration(text, Path("c.yaml"))
    runtime = Pipelines(
        file.pipelines, MemoryStore(), path.parent, log_pipelines=file.log_pipelines
    )
    running = asyncio.create_task(runtime.run())
    entry = runtime.log_entry("otlp") if signal == "logs" else runtime
    await entry.write_protobuf(body)
    async with asyncio.timeout(60):
        while any(account.queued for account in runtime.accounts):  # noqa: ASYNC110  # a sampler's timer
            await asyncio.sleep(0.05)
    await asyncio.sleep(0)
    running.cancel()
    await asyncio.wait([running])
    assert all(account.is_balanced() for account in runtime.accounts)
    return items_in(path, signal)


def items_in(path: Path, signal: str) -> list[dict]:
    """Return the items of a file in ``proto`` format, with resource and scope, in a fixed order."""
    data, items = path.read_bytes(), []
    groups, blocks, members = (
        ("resourceLogs", "scopeLogs", "logRecords")
        if signal == "logs"
        else ("resourceSpans", "scopeSpans", "spans")
    )
    while data:
        end = 4 + int.from_bytes(data[:4])
        request = _plain(MessageToDict(parse_request(data[4:end], signal)))
        items += [
            {**item, "resource": group["resource"], "scope": block["scope"]}
            for group in request.get(groups, ())
            for block in group[blocks]
            for item in block[members]
        ]
        data = data[end:]
    return sorted(items, key=lambda item: item["spanId"])


def _plain(value):
    """Turn lists of attributes into dictionaries, whose order is irrelevant."""
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items() if item != {}}
    if not isinstance(value, list):
        return value
    if value and "key" in value[0]:
        return {pair["key"]: _plain(pair.get("value", {})) for pair in value}
    return list(map(_plain, value))
