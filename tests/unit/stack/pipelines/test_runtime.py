import os
from pathlib import Path

import pytest

from kit.stack.memory_store import MemoryStore
from zerostate.stack.otlp import Resource, ResourceSpans, Scope, ScopeSpans, Span
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.store import Accepted

CONFIGURATION = """
receivers: {otlp: }
processors:
  probabilistic_sampler: {sampling_percentage: SHARE, mode: equalizing}
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [PROCESSORS], exporters: [zerostate]}
"""


def pipelines(store: MemoryStore, percentage: str, processors: str) -> Pipelines:
    text = CONFIGURATION.replace("SHARE", percentage).replace("PROCESSORS", processors)
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


def request(*trace_ids: bytes, **attributes: object) -> bytes:
    spans = tuple(
        Span(trace_id, os.urandom(8), name="a", attributes=tuple(attributes.items()))
        for trace_id in trace_ids
    )
    scope = ScopeSpans(Scope("test"), spans)
    return encode_protobuf([ResourceSpans(Resource(), (scope,))])


LOW = b"\1" * 9 + b"\x40" + bytes(6)
HIGH = b"\1" * 9 + b"\xc0" + bytes(6)


async def test_probabilistic_sampler_uses_trace_id_randomness() -> None:
    store = MemoryStore()
    runtime = pipelines(store, "50", "probabilistic_sampler")
    accepted = await runtime.write_protobuf(request(LOW, HIGH, HIGH))
    assert accepted.span_count == 3
    assert await store.reader.trace(LOW) is None
    assert len((await store.reader.trace(HIGH)).spans) == 2
    assert runtime.accounts[0].sampled_out == {"probabilistic_sampler": 1}


@pytest.mark.parametrize(
    ("trace_id", "before", "priority", "after"),
    [
        (HIGH, "", None, "ot=th:8"),
        (HIGH, "a=b, ot=th:4;x:y", None, "ot=th:8;x:y,a=b"),
        (HIGH, "ot=th:b", None, "ot=th:b"),
        (HIGH, "ot=rv:10000000000000", None, None),
        (LOW, "ot=rv:90000000000000", None, "ot=rv:90000000000000;th:8"),
        (HIGH, "", 1, "ot=th:0"),
    ],
)
async def test_probabilistic_sampler_records_threshold(
    trace_id, before, priority, after
):
    store = MemoryStore()
    span = Span(
        trace_id,
        os.urandom(8),
        trace_state=before,
        attributes=(("sampling.priority", priority),),
    )
    body = encode_protobuf(
        [ResourceSpans(Resource(), (ScopeSpans(Scope("test"), (span,)),))]
    )
    await pipelines(store, "50", "probabilistic_sampler").write_protobuf(body)
    trace = await store.reader.trace(trace_id)
    assert (trace and trace.spans[0].span.trace_state) == after


async def test_sampling_priority_overrides_probability() -> None:
    store = MemoryStore()
    runtime = pipelines(store, "50", "probabilistic_sampler")
    await runtime.write_protobuf(request(LOW, **{"sampling.priority": 1}))
    await runtime.write_protobuf(request(HIGH, **{"sampling.priority": 0}))
    assert await store.reader.trace(LOW) is not None
    assert await store.reader.trace(HIGH) is None


async def test_receiver_feeds_only_pipelines_that_list_it() -> None:
    text = """
      receivers: {otlp: , otlp/test: }
      processors: {probabilistic_sampler: {sampling_percentage: 0}}
      exporters: {zerostate: }
      service:
        pipelines:
          traces: {receivers: [otlp], exporters: [zerostate]}
          traces/test:
            receivers: [otlp/test]
            processors: [probabilistic_sampler]
            exporters: [zerostate]
    """
    store = MemoryStore()
    runtime = Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)
    await runtime.entry("otlp/test").write_protobuf(request(LOW))
    await runtime.entry("otlp").write_protobuf(request(HIGH, HIGH))
    assert [account.received for account in runtime.accounts] == [2, 1]
    assert await store.reader.trace(LOW) is None
    assert await store.reader.trace(HIGH) is not None


async def test_request_reaches_store_unchanged_without_processors() -> None:
    body = request(LOW, HIGH)
    bodies = []

    class Store:
        async def write_protobuf(self, body: bytes) -> Accepted:
            bodies.append(body)
            return Accepted(2)

    runtime = pipelines(Store(), "0", "")
    await runtime.write_protobuf(body)
    assert bodies[0] is body
    assert (runtime.accounts[0].received, runtime.accounts[0].passed) == (2, 2)
