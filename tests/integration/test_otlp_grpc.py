"""The OTLP/gRPC receiver with a real server and channel."""

import asyncio
import gc
import gzip
import tracemalloc
from collections import Counter
from contextlib import asynccontextmanager

import grpc
import grpc.aio
import httpx
import pytest
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status as RpcStatus
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import batch, of_service, span
from kit.stack.stores import with_store
from zerostate.stack.collector import GrpcReceiver, Ingest, Ledger, otlp_http_app
from zerostate.stack.collector.http_body import MAX_DECODED_BYTES
from zerostate.stack.collector.read_limiter import ReadLimiter
from zerostate.stack.server.memory_budget import Pool
from zerostate.stack.store.writing import group_commit

_EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
_BODY = batch(of_service("a", span(1, 1))).payload
_OTHER_BODY = batch(of_service("a", span(2, 2))).payload
_EXPORT_LOGS = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
_TIMEOUT_S = 30


class _SlowStore:
    """Store that blocks writes until `released` is set, and signals the first one."""

    def __init__(self):
        self.released = asyncio.Event()
        self.reached = asyncio.Event()

    async def write(self, batch):
        self.reached.set()
        await self.released.wait()


class _SignallingCounter(Counter):
    """Counter that sets an event when it changes."""

    def __init__(self, changed):
        super().__init__()
        self._changed = changed

    def __setitem__(self, key, count):
        super().__setitem__(key, count)
        self._changed.set()


@pytest.mark.threat("exhaustion")
def test_memory_budget_is_shared_by_http_and_grpc_receivers():
    async def run():
        store, ledger = _SlowStore(), Ledger()
        budget = Pool(2 * len(_BODY) - 1)
        ingest = Ingest(store, ledger, budget)
        receiver = GrpcReceiver(ingest)
        port = await receiver.start("127.0.0.1", 0)
        transport = httpx.ASGITransport(app=otlp_http_app(ingest))
        async with (
            httpx.AsyncClient(transport=transport, base_url="http://a") as client,
            grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel,
        ):
            export = channel.unary_unary(_EXPORT)
            over_http = asyncio.create_task(
                client.post(
                    "/v1/traces",
                    content=_BODY,
                    headers={"content-type": "application/x-protobuf"},
                )
            )
            await store.reached.wait()
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await export(_BODY, timeout=_TIMEOUT_S)
            store.released.set()
            assert (await over_http).status_code == 200
            assert await export(_BODY, timeout=_TIMEOUT_S) == b""
        await receiver.aclose(1.0)

        assert caught.value.code() == grpc.StatusCode.UNAVAILABLE
        assert caught.value.details() == "too many spans in flight; retry later"
        assert ledger.refused_requests == {"busy": 1}
        assert budget.reserved_bytes == 0

    asyncio.run(run())


def test_invalid_utf8_is_repaired_and_spanless_request_gets_warning():
    body = batch(of_service("caf#", span(1, 1))).payload.replace(b"#", b"\xe9")
    without_spans = batch(of_service("a")).payload

    async def run():
        store = MemoryStore()
        receiver = GrpcReceiver(Ingest(store, Ledger()))
        port = await receiver.start("127.0.0.1", 0)
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            export = channel.unary_unary(_EXPORT)
            assert await export(body, timeout=_TIMEOUT_S) == b""
            warning = await export(without_spans, timeout=_TIMEOUT_S)
        await receiver.aclose(1.0)
        return await store.reader.services(), warning

    services, warning = asyncio.run(run())
    partial = ExportTraceServiceResponse.FromString(warning).partial_success

    assert services == ("caf\ufffd",)
    assert partial.rejected_spans == 0
    assert "no spans" in partial.error_message


@asynccontextmanager
async def _receiving(ingest, **options):
    """Start a receiver and yield a channel to it."""
    receiver = GrpcReceiver(ingest, **options)
    port = await receiver.start("127.0.0.1", 0)
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            yield channel
    finally:
        await receiver.aclose(1.0)


async def _idle_stream():
    await asyncio.Event().wait()
    yield b""


def _retry_delay_s(error):
    """Return the retry delay, checking that both of its metadata encodings agree."""
    trailing = dict(error.trailing_metadata())
    status = RpcStatus.FromString(trailing["grpc-status-details-bin"])
    assert (status.code, status.message) == (14, error.details())
    from_status = RetryInfo()
    assert status.details[0].Unpack(from_status)
    standalone = RetryInfo.FromString(trailing["google.rpc.retryinfo-bin"])
    assert standalone == from_status
    return standalone.retry_delay.seconds


def test_idle_calls_do_not_block_other_clients():
    async def idle_call(channel):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await channel.stream_unary(_EXPORT)(_idle_stream())
        return caught.value

    async def run():
        ledger = Ledger()
        places = ReadLimiter(2, contended_timeout_s=0.01)
        async with _receiving(Ingest(MemoryStore(), ledger), places=places) as channel:
            idle_calls = [asyncio.create_task(idle_call(channel)) for _ in range(9)]
            for number in (1, 2, 3):
                body = batch(of_service("a", span(number, 1))).payload
                response = await channel.unary_unary(_EXPORT)(body, timeout=_TIMEOUT_S)
                assert response == b""
            ended, _ = await asyncio.wait(
                idle_calls, return_when=asyncio.FIRST_COMPLETED
            )
            error = ended.pop().result()
        assert ledger.stored_spans == 3
        assert ledger.refused_requests["too_slow"] > 0
        assert error.code() == grpc.StatusCode.UNAVAILABLE
        assert _retry_delay_s(error) == 2

    asyncio.run(run())


def test_calls_above_limit_get_retryable_error_and_are_counted():
    async def run():
        store, ledger = _SlowStore(), Ledger()
        async with _receiving(Ingest(store, ledger), max_calls=1) as channel:
            export = channel.unary_unary(_EXPORT)
            first = asyncio.ensure_future(export(_BODY, timeout=_TIMEOUT_S))
            await store.reached.wait()
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await export(_BODY, timeout=_TIMEOUT_S)
            store.released.set()
            assert await first == b""
            assert await export(_OTHER_BODY, timeout=_TIMEOUT_S) == b""
        assert caught.value.code() == grpc.StatusCode.UNAVAILABLE
        assert _retry_delay_s(caught.value) == 2
        assert ledger.refused_requests == {"busy": 1}
        assert ledger.stored_spans == 2

    asyncio.run(run())


def test_call_without_message_is_counted():
    async def empty_stream():
        for _ in ():
            yield b""

    async def run():
        ledger = Ledger()
        async with _receiving(Ingest(MemoryStore(), ledger)) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await channel.stream_unary(_EXPORT)(empty_stream())
        assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
        assert ledger.refused_requests == {"too_large_or_disconnected": 1}

    asyncio.run(run())


def _padded(padding_bytes):
    request = ExportTraceServiceRequest.FromString(_BODY)
    request.resource_spans[0].schema_url = "x" * padding_bytes
    return request.SerializeToString()


@pytest.mark.parametrize(
    ("compression", "reason"),
    [
        (grpc.Compression.Gzip, "too_large"),
        (grpc.Compression.Deflate, "too_large"),
        (grpc.Compression.NoCompression, "too_large_or_disconnected"),
    ],
)
def test_size_limit_equals_that_of_http_and_larger_messages_are_counted(
    compression, reason
):
    async def run():
        ledger, refused = Ledger(), asyncio.Event()
        ledger.refused_requests = _SignallingCounter(refused)
        async with _receiving(Ingest(MemoryStore(), ledger)) as channel:
            export = channel.unary_unary(_EXPORT)
            await export(_padded(MAX_DECODED_BYTES - 1000), compression=compression)
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await export(_padded(MAX_DECODED_BYTES), compression=compression)
            # grpcio responds by itself, possibly before the handler has run.
            await asyncio.wait_for(refused.wait(), _TIMEOUT_S)
        assert caught.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        assert ledger.stored_spans == 1
        assert ledger.refused_requests == {reason: 1}

    asyncio.run(run())


def test_truncated_gzip_message_is_malformed():
    async def run():
        ledger = Ledger()
        async with _receiving(Ingest(MemoryStore(), ledger)) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await channel.unary_unary(_EXPORT)(gzip.compress(_BODY)[:-9])
        assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
        assert ledger.refused_requests == {"malformed": 1}

    asyncio.run(run())


def test_waiting_call_cannot_send_its_whole_message():
    async def run():
        places = ReadLimiter(1, protected=1, max_wait_s=_TIMEOUT_S)
        async with _receiving(
            Ingest(MemoryStore(), Ledger()), places=places
        ) as channel:
            # With probing, this traffic would enlarge the windows.
            for size_bytes in range(10**6, 10**6 + 3):
                await channel.unary_unary(_EXPORT)(_padded(size_bytes))
            async with places.take():
                call = channel.stream_unary(_EXPORT)()
                writing = asyncio.create_task(call.write(_padded(500_000)))
                for _ in range(10):
                    # A round trip on the same connection, which needs no slot.
                    with pytest.raises(grpc.aio.AioRpcError):
                        await channel.unary_unary("/unknown/Method")(b"")
                assert not writing.done()
            assert await call == b""
            await asyncio.gather(writing, return_exceptions=True)

    asyncio.run(run())


@pytest.mark.parametrize("transport", ["http", "grpc"])
@pytest.mark.parametrize("problem", ["queue", "budget", "size", "malformed"])
def test_rejected_bodies_are_freed_without_garbage_collection(
    tmp_path, monkeypatch, transport, problem
):
    size_bytes, requests = 500_000, 8
    body = _padded(MAX_DECODED_BYTES if problem == "size" else size_bytes)
    compressed = gzip.compress(body[:-1] if problem == "malformed" else body, 1)
    if problem == "queue":
        monkeypatch.setattr(group_commit, "MAX_QUEUED_BYTES", 1)
    budget = Pool(1) if problem == "budget" else None
    message = body if problem == "budget" else compressed
    coding = "identity" if problem == "budget" else "gzip"
    headers = {"content-type": "application/x-protobuf", "content-encoding": coding}

    async def work(store):
        ingest = Ingest(store, Ledger(), budget)
        app = httpx.ASGITransport(app=otlp_http_app(ingest))
        async with (
            httpx.AsyncClient(transport=app, base_url="http://a") as client,
            _receiving(ingest) as channel,
        ):
            for _ in range(requests):
                if transport == "http":
                    await client.post("/v1/traces", content=message, headers=headers)
                else:
                    await channel.unary_unary(_EXPORT)(message).code()
            assert ingest.ledger.refused_requests.total() == requests
            traces = tracemalloc.take_snapshot().traces
            return sum(trace.size >= size_bytes for trace in traces)

    gc.disable()
    tracemalloc.start()
    try:
        # A thread or the event loop may still refer to the latest bodies.
        assert with_store(tmp_path, work) <= 2
    finally:
        tracemalloc.stop()
        gc.enable()


def test_logs_are_accepted_and_dropped_without_log_store():
    request = ExportLogsServiceRequest()
    request.resource_logs.add().scope_logs.add().log_records.add()
    body = request.SerializeToString()

    async def run():
        ledger = Ledger()
        async with _receiving(Ingest(MemoryStore(), ledger)) as channel:
            export = channel.unary_unary(_EXPORT_LOGS)
            first, second = await export(body), await export(body)
        partial_success = ExportLogsServiceResponse.FromString(first).partial_success
        assert partial_success.rejected_log_records == 1
        assert second == b""
        assert ledger.unstored_items == {"logs": 2}

    asyncio.run(run())


def test_health_service_follows_the_store(monkeypatch):
    monkeypatch.setattr("zerostate.stack.collector.grpc_health.WATCH_INTERVAL_S", 0.01)
    serving, not_serving = b"\x08\x01", b"\x08\x02"

    async def run():
        problems = [""]
        ingest = Ingest(MemoryStore(), Ledger())
        async with _receiving(ingest, problem=lambda: problems[-1]) as channel:
            check = channel.unary_unary("/grpc.health.v1.Health/Check")
            watch = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"")
            assert await check(b"") == await watch.read() == serving
            problems.append("the disk is full")
            assert await check(b"") == await watch.read() == not_serving
            watch.cancel()
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await check(b"\x0a\x01x")
        assert caught.value.code() == grpc.StatusCode.NOT_FOUND

    asyncio.run(run())


def test_health_checks_do_not_use_the_read_slots_of_exports():
    async def run():
        slots = ReadLimiter(0, max_wait_s=0)
        async with _receiving(Ingest(MemoryStore(), Ledger()), places=slots) as channel:
            assert await channel.unary_unary("/grpc.health.v1.Health/Check")(b"")

    asyncio.run(run())


def test_health_calls_are_limited(monkeypatch):
    monkeypatch.setattr("zerostate.stack.collector.grpc_health.MAX_CALLS", 1)

    async def run():
        async with _receiving(Ingest(MemoryStore(), Ledger())) as channel:
            assert await channel.unary_unary("/grpc.health.v1.Health/Check")(b"")
            watch = channel.unary_stream("/grpc.health.v1.Health/Watch")
            first = watch(b"")
            assert await first.read()
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await watch(b"").read()
            first.cancel()
        assert caught.value.code() == grpc.StatusCode.UNAVAILABLE

    asyncio.run(run())


def _frame(kind, flags, stream, payload):
    head = len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4)
    return head + payload


def test_call_with_an_unsupported_compression_is_counted(caplog):
    # grpcio's client cannot send this header, so the request is written in HTTP/2.
    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":path": _EXPORT,
        ":authority": "a",
    }
    headers |= {"content-type": "application/grpc", "te": "trailers"}
    block = b"".join(
        bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode()
        for name, value in (*headers.items(), ("grpc-encoding", "zstd"))
    )

    async def run():
        changed, ledger = asyncio.Event(), Ledger()
        ledger.refused_requests = _SignallingCounter(changed)
        receiver = GrpcReceiver(Ingest(MemoryStore(), ledger))
        port = await receiver.start("127.0.0.1", 0)
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(4, 0, 0, b""))
        writer.write(_frame(1, 4, 1, block) + _frame(0, 1, 1, b"\1\0\0\0\1a"))
        await asyncio.wait_for(changed.wait(), _TIMEOUT_S)
        writer.close()
        await receiver.aclose(1.0)
        assert ledger.refused_requests == {"unsupported_compression_or_cancelled": 1}
        assert "change that to gzip" in caplog.text

    asyncio.run(run())
