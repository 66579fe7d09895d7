"""Seeded span workloads, as OTLP export requests in protobuf or JSON.

A `Recording` replays what real SDKs sent. A `Workload` is generated.

*Narrow* spans have 8 attributes. *Wide* spans have 25, from the semantic conventions
for HTTP and databases, and come from pods with 20 Kubernetes resource attributes. A
trace has 10 spans in 3 services; 2 % of the traces fail, with a stack trace.

The messages are encoded here, because the protobuf library would take longer to build
them than the servers take to ingest them.
"""

import gzip
import json
import random
import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path
from typing import NamedTuple

import numpy as np

from zerostate.stack.otlp import decode_json
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Events, Links, Spans

SHOP = Path(__file__).parents[2] / "src/zerostate/cli/trace/example/shop.jsonl.gz"

SERVICES = [f"service-{number:02}" for number in range(20)]
TRACE_SPANS = 10
TRACE_INTERVAL_NS = 20_000_000

SERVER, CLIENT = 2, 3
ENTITIES = ["account", "basket", "catalog", "coupon", "order", "payment", "parcel"]
STACK_TRACE = "\n".join(
    f'  File "/srv/app/middleware/stage_{depth}.py", line {40 + 9 * depth}, in '
    "__call__\n    response = await self.inner(request)"
    for depth in range(16)
)

Value = str | bool | int | float


class Span(NamedTuple):
    trace_id: bytes
    span_id: bytes
    parent_id: bytes
    name: str
    kind: int
    start_ns: int
    end_ns: int
    attributes: dict[str, Value]
    is_error: bool = False
    exception: dict[str, Value] | None = None


@dataclass(frozen=True)
class Recording:
    """Recorded requests, repeated with new ids and times but in their original sizes.

    Attributes:
        paths: Files of OTLP JSON lines (``.jsonl``, ``.jsonl.gz``). Any other file holds
            protobuf requests, each after its size as a little-endian 32-bit integer.
        period_s: The ends of the copies are spread over this time before now.
    """

    paths: tuple[Path, ...] = (SHOP,)
    period_s: int = 1800
    content_type = "application/x-protobuf"

    @cached_property
    def originals(self) -> list[Columns]:
        bodies = (body for path in self.paths for body in _recorded_bodies(path))
        return [part for body in bodies for part in decode_requests([body])[0]]

    @property
    def request_spans(self) -> int:
        return round(sum(map(len, self.originals)) / len(self.originals))

    def requests(self, count: int, seed: int = 0) -> Iterator[tuple[bytes, int]]:
        """Yield request bodies with their span counts, until `count` spans are reached."""
        template, rng = Template(self.originals), random.Random(seed)
        now_ns = time.time_ns()
        copies = -(-count // template.span_count)
        for remaining in range(copies, 0, -1):
            end_ns = now_ns - remaining * self.period_s * 10**9 // copies
            for body, span_count in template.copy(rng, end_ns):
                yield body, span_count
                if (count := count - span_count) <= 0:
                    return


class Template:
    """Requests that are copied with new ids and times, far faster than they are encoded."""

    def __init__(self, originals: list[Columns]) -> None:
        self._originals = originals
        self._joined = joined = Columns.join(originals)
        self.span_count = len(joined)
        spans, links = Spans(*joined.spans), Links(*joined.links)
        ids = [spans.span_id, spans.parent_id, links.span_id]
        ids += (item.trace_id + half for item in (spans, links) for half in (0, 8))
        times = [spans.start, spans.end, Events(*joined.events).time]
        # Absent fields are zero, and must remain so.
        self._ids, self._times = (
            offsets[joined.values(offsets, "<u8") != 0]
            for offsets in map(np.concatenate, (ids, times))
        )
        self._end_ns = int(joined.ends().max())

    def copy(self, rng: random.Random, end_ns: int) -> Iterator[tuple[bytes, int]]:
        """Yield request bodies with their span counts. The last span ends at `end_ns`."""
        data = self._joined.data.copy()
        words = np.ndarray((len(data) - 7,), "<u8", data, strides=(1,))
        words[self._ids] ^= np.uint64(rng.getrandbits(64))
        words[self._times] += np.uint64((end_ns - self._end_ns) % 2**64)
        start = 0
        for original in self._originals:
            yield data[start : start + original.zeros].tobytes(), len(original)
            start += len(original.data)


def _recorded_bodies(path: Path) -> Iterator[bytes]:
    with (gzip.open if path.suffix == ".gz" else open)(path, "rb") as file:
        if ".jsonl" in path.suffixes:
            lines = (line for line in file if b'"resourceSpans"' in line)
            yield from (decode_json(line).batch.payload for line in lines)
        else:
            while size := file.read(4):
                yield file.read(int.from_bytes(size, "little"))


@dataclass(frozen=True)
class Workload:
    is_wide: bool
    request_spans: int
    pods: int = len(SERVICES)
    is_json: bool = False

    @property
    def content_type(self) -> str:
        return "application/json" if self.is_json else "application/x-protobuf"

    def spans(self, count: int, seed: int = 0) -> Iterator[tuple[int, Span]]:
        """Yield `count` spans that end about now, each with the number of its pod."""
        rng, traces = random.Random(seed), count // TRACE_SPANS
        first_ns = time.time_ns() - (traces + 100) * TRACE_INTERVAL_NS
        for number in range(traces):
            yield from self.trace(rng, first_ns + number * TRACE_INTERVAL_NS)

    def requests(self, count: int, seed: int = 0) -> Iterator[tuple[bytes, int]]:
        """Yield request bodies with their span counts. Each pod batches its own spans."""
        encode_span = _json_span if self.is_json else protobuf_span
        encode = _json_request if self.is_json else protobuf_request
        resources = [self.resource(pod) for pod in range(self.pods)]
        batches: dict[int, list] = {}
        for pod, span in self.spans(count, seed):
            batch = batches.setdefault(pod, [])
            batch.append(encode_span(span))
            if len(batch) == self.request_spans:
                yield encode(resources[pod], batches.pop(pod)), len(batch)
        for pod, batch in batches.items():
            yield encode(resources[pod], batch), len(batch)

    def resource(self, pod: int) -> dict[str, Value]:
        service, rng = SERVICES[pod % len(SERVICES)], random.Random(pod)
        if not self.is_wide:
            return {"service.name": service}
        replica_set = f"{service}-{rng.randbytes(5).hex()}"
        return {
            "service.name": service,
            "service.namespace": "retail",
            "service.version": f"1.{pod % 4}.2",
            "service.instance.id": rng.randbytes(16).hex(),
            "deployment.environment.name": "production",
            "cloud.provider": "gcp",
            "cloud.region": "europe-west4",
            "cloud.availability_zone": f"europe-west4-{'abc'[pod % 3]}",
            "k8s.cluster.name": "retail-production",
            "k8s.node.name": f"retail-production-default-pool-{pod % 30:04}",
            "k8s.namespace.name": "retail",
            "k8s.deployment.name": service,
            "k8s.replicaset.name": replica_set,
            "k8s.pod.name": f"{replica_set}-{rng.randbytes(3).hex()}",
            "k8s.pod.uid": rng.randbytes(16).hex(),
            "k8s.container.name": "server",
            "container.id": rng.randbytes(32).hex(),
            "container.image.name": f"images.example/retail/{service}",
            "telemetry.sdk.language": "java",
            "telemetry.sdk.version": "1.52.0",
        }

    def trace(self, rng: random.Random, start_ns: int) -> Iterator[tuple[int, Span]]:
        bits, replicas = rng.getrandbits, self.pods // len(SERVICES)
        trace_id, fails = rng.randbytes(16), rng.random() < 0.02
        duration_ns = int(rng.lognormvariate(17.5, 0.7))
        service, parent_id = rng.randrange(len(SERVICES)), b""
        baggage = {
            "request.id": rng.randbytes(16).hex(),
            "user.id": f"user-{bits(16)}",
            "tenant.id": f"tenant-{bits(7)}",
        }
        for kinds in ("sdc", "sddc", "sdd"):
            pod = service + len(SERVICES) * rng.randrange(replicas)
            entity, server_id = rng.choice(ENTITIES), b""
            for position, kind in enumerate(kinds):
                span_id, is_error = rng.randbytes(8), fails and kind != "d"
                if self.is_wide:
                    attributes = _wide(kind, entity, rng, is_error=is_error) | baggage
                else:
                    attributes = _narrow(entity, rng)
                begin_ns = start_ns + duration_ns * position // 10
                length_ns = duration_ns // {"s": 1, "c": 2, "d": 12}[kind]
                name = {"s": f"GET /v1/{entity}/{{id}}", "c": "GET"}.get(kind)
                exception = {
                    "exception.type": "TimeoutError",
                    "exception.message": "the query timed out",
                    "exception.stacktrace": STACK_TRACE,
                }
                is_origin = is_error and self.is_wide and "c" not in kinds
                span = Span(
                    trace_id,
                    span_id,
                    server_id or parent_id,
                    name or f"SELECT {entity}",
                    SERVER if kind == "s" else CLIENT,
                    begin_ns,
                    begin_ns + length_ns,
                    attributes,
                    is_error,
                    exception if is_origin else None,
                )
                yield pod, span
                server_id = server_id or span_id
            parent_id, start_ns, duration_ns = span_id, begin_ns, length_ns * 9 // 10
            service = (3 * service + 1 + bits(1)) % len(SERVICES)


def _narrow(entity: str, rng: random.Random) -> dict[str, Value]:
    return {
        "request.id": rng.randbytes(8).hex(),
        "queue.wait_ms": rng.random() * 50,
        "user.id": f"user-{rng.getrandbits(13)}",
        "network.peer.port": 1024 + rng.getrandbits(15),
        "http.request.method": "GET",
        "http.response.status_code": 200,
        "url.path": f"/v1/{entity}",
        "cache.hit": not rng.getrandbits(1),
    }


def _wide(
    kind: str, entity: str, rng: random.Random, *, is_error: bool
) -> dict[str, Value]:
    bits = rng.getrandbits
    attributes: dict[str, Value] = {
        "code.file.path": f"/srv/app/{entity}/handlers.py",
        "code.function.name": f"fetch_{entity}",
        "code.namespace": f"retail.{entity}",
        "code.line.number": 100 + len(entity),
        "thread.name": "request-worker",
        "thread.id": 30 + bits(4),
        "network.transport": "tcp",
        "network.type": "ipv4",
        "network.peer.address": f"10.12.{bits(3)}.{bits(6)}",
        "feature_flag.fast_path": len(entity) % 2 == 1,
    }
    if kind == "d":
        return attributes | {
            "server.address": "postgres.retail.svc",
            "server.port": 5432,
            "network.peer.port": 5432,
            "db.system.name": "postgresql",
            "db.namespace": "retail",
            "db.collection.name": entity,
            "db.operation.name": "SELECT",
            "db.query.summary": f"SELECT {entity}",
            "db.query.text": f"SELECT t.id, t.tenant_id, t.state, t.payload, t.created, "
            f"t.modified FROM {entity} AS t WHERE t.tenant_id = $1 AND t.state <> "
            "'archived' ORDER BY t.modified DESC LIMIT $2",
            "db.client.connection.pool.name": "primary",
            "db.response.status_code": "00000",
            "db.response.returned_rows": bits(6),
        }
    attributes |= {
        "server.address": f"{entity}.retail.svc",
        "server.port": 8080,
        "url.scheme": "http",
        "network.protocol.name": "http",
        "network.protocol.version": "1.1",
        "http.request.method": "GET",
        "http.response.status_code": 500 if is_error else 200,
        "http.response.body.size": bits(14),
    }
    if kind == "c":
        return attributes | {
            "url.template": f"/v1/{entity}/{{id}}",
            "url.full": f"http://{entity}.retail.svc:8080/v1/{entity}/{bits(24)}",
            "network.peer.port": 8080,
            "http.request.resend_count": 0,
        }
    return attributes | {
        "http.route": f"/v1/{entity}/{{id}}",
        "url.path": f"/v1/{entity}/{bits(24)}",
        "client.address": f"198.18.{bits(8)}.{bits(8)}",
        "user_agent.original": "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 "
        f"(KHTML, like Gecko) Chrome/{110 + bits(5)}.0.0.0 Safari/537.36",
    }


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def _field(number: int, content: bytes) -> bytes:
    return b"%c%b%b" % (number << 3 | 2, _varint(len(content)), content)


@lru_cache(2**16, typed=True)
def _protobuf_attribute(number: int, key: str, value: Value) -> bytes:
    match value:
        case str():
            encoded = _field(1, value.encode())
        case bool():
            encoded = b"\x10%c" % value
        case int():
            encoded = b"\x18" + _varint(value)
        case _:
            encoded = struct.pack("<Bd", 0x21, value)
    return _field(number, _field(1, key.encode()) + _field(2, encoded))


def _protobuf_attributes(number: int, attributes: dict[str, Value]) -> bytes:
    numbers = [number] * len(attributes)
    return b"".join(map(_protobuf_attribute, numbers, attributes, attributes.values()))


def protobuf_span(span: Span) -> bytes:
    parts = [
        b"\x0a\x10%b\x12\x08%b" % (span.trace_id, span.span_id),
        span.parent_id and b"\x22\x08" + span.parent_id,
        _field(5, span.name.encode()),
        struct.pack("<BBBQBQ", 0x30, span.kind, 0x39, span.start_ns, 0x41, span.end_ns),
        _protobuf_attributes(9, span.attributes),
    ]
    if span.exception:
        head = struct.pack("<BQ", 0x09, span.end_ns) + _field(2, b"exception")
        parts.append(_field(11, head + _protobuf_attributes(3, span.exception)))
    if span.is_error:
        parts.append(_field(15, b"\x18\x02"))
    return _field(2, b"".join(parts))


def protobuf_request(resource: dict[str, Value], spans: list[bytes]) -> bytes:
    scope = _field(1, _field(1, b"benchmark") + _field(2, b"1.0"))
    head = _field(1, _protobuf_attributes(1, resource))
    return _field(1, head + _field(2, scope + b"".join(spans)))


@lru_cache(2**16, typed=True)
def _json_attribute(key: str, value: Value) -> str:
    kind = {str: "string", bool: "bool", int: "int", float: "double"}[type(value)]
    return f'{{"key":"{key}","value":{{"{kind}Value":{json.dumps(value)}}}}}'


def _json_attributes(attributes: dict[str, Value]) -> str:
    members = map(_json_attribute, attributes, attributes.values())
    return f'"attributes":[{",".join(members)}],"droppedAttributesCount":0'


def _json_span(span: Span) -> str:
    """Encode a span with its default values, as the JavaScript exporter does."""
    parent = f'"parentSpanId":"{span.parent_id.hex()}",' if span.parent_id else ""
    event = ""
    if span.exception:
        event = (
            f'{{{_json_attributes(span.exception)},"name":"exception",'
            f'"timeUnixNano":"{span.end_ns}"}}'
        )
    return (
        f'{{"traceId":"{span.trace_id.hex()}","spanId":"{span.span_id.hex()}",{parent}'
        f'"name":"{span.name}","kind":{span.kind},'
        f'"startTimeUnixNano":"{span.start_ns}","endTimeUnixNano":"{span.end_ns}",'
        f'{_json_attributes(span.attributes)},"events":[{event}],'
        f'"droppedEventsCount":0,"status":{{"code":{2 * span.is_error}}},'
        '"links":[],"droppedLinksCount":0}'
    )


def _json_request(resource: dict[str, Value], spans: list[str]) -> bytes:
    return (
        f'{{"resourceSpans":[{{"resource":{{{_json_attributes(resource)}}},'
        '"scopeSpans":[{"scope":{"name":"benchmark","version":"1.0"},'
        f'"spans":[{",".join(spans)}]}}]}}]}}'
    ).encode()
