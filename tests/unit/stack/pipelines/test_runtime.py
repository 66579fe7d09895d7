import os
from pathlib import Path

from zerostate.stack.otlp import Resource, ResourceSpans, Scope, ScopeSpans, Span
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.pipelines import Pipelines, parse_configuration
from zerostate.stack.store import Accepted, MemoryStore

CONFIGURATION = """
receivers: {otlp: }
processors:
  probabilistic_sampler: {sampling_percentage: SHARE}
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [PROCESSORS], exporters: [zerostate]}
"""


def pipelines(store: MemoryStore, share: str, processors: str) -> Pipelines:
    text = CONFIGURATION.replace("SHARE", share).replace("PROCESSORS", processors)
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


def request(*trace_ids: bytes, **attributes: object) -> bytes:
    spans = tuple(
        Span(one, os.urandom(8), name="a", attributes=tuple(attributes.items()))
        for one in trace_ids
    )
    scope = ScopeSpans(Scope("test"), spans)
    return encode_protobuf([ResourceSpans(Resource(), (scope,))])


LOW = b"\1" * 9 + b"\x40" + bytes(6)
HIGH = b"\1" * 9 + b"\xc0" + bytes(6)


async def test_a_share_of_the_traces_is_kept_by_their_random_part() -> None:
    store = MemoryStore()
    flow = pipelines(store, "50", "probabilistic_sampler")
    accepted = await flow.write_protobuf(request(LOW, HIGH, HIGH))
    assert accepted.span_count == 3
    assert await store.reader.trace(LOW) is None
    assert len((await store.reader.trace(HIGH)).spans) == 2
    assert flow.accounts[0].sampled_out == {"probabilistic_sampler": 1}


async def test_a_priority_decides_by_itself() -> None:
    store = MemoryStore()
    flow = pipelines(store, "50", "probabilistic_sampler")
    await flow.write_protobuf(request(LOW, **{"sampling.priority": 1}))
    await flow.write_protobuf(request(HIGH, **{"sampling.priority": 0}))
    assert await store.reader.trace(LOW) is not None
    assert await store.reader.trace(HIGH) is None


async def test_each_receiver_leads_to_the_pipelines_that_name_it() -> None:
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
    flow = Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)
    await flow.entry("otlp/test").write_protobuf(request(LOW))
    await flow.entry("otlp").write_protobuf(request(HIGH, HIGH))
    assert [one.received for one in flow.accounts] == [2, 1]
    assert await store.reader.trace(LOW) is None
    assert await store.reader.trace(HIGH) is not None


async def test_without_processors_the_store_gets_the_request_itself() -> None:
    body = request(LOW, HIGH)
    bodies = []

    class Store:
        async def write_protobuf(self, body: bytes) -> Accepted:
            bodies.append(body)
            return Accepted(2)

    flow = pipelines(Store(), "0", "")
    await flow.write_protobuf(body)
    assert bodies[0] is body
    assert (flow.accounts[0].received, flow.accounts[0].passed) == (2, 2)
