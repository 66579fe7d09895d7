"""Differential test of the instrumentations that ``zerostate run`` advises."""

import pytest

from interop.run.advised_programs import PROGRAMS
from interop.run.environments import received_spans
from interop.run.rabbitmq import running_broker
from interop.run.test_bundled import CLIENT, SERVER, compare
from zerostate.telemetry.program.advice import SEPARATE

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def broker_url(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("rabbitmq")) as url:
        yield url


@pytest.mark.parametrize("package", sorted({*SEPARATE.values(), *PROGRAMS}))
def test_advised_package_adds_spans_and_leaves_the_program_unchanged(
    package, tmp_path, request
):
    source = PROGRAMS[package]
    broker = request.getfixturevalue("broker_url") if "AMQP_URL" in source else ""
    receiver = compare("advised", tmp_path, source, AMQP_URL=broker)

    library = package.partition("-")[0]
    assert any(f".{library}" in scope for scope, _ in received_spans(receiver))
    if "pika" in package:
        spans = [span for _, span in received_spans(receiver)]
        assert sum(span.kind == span.SPAN_KIND_PRODUCER for span in spans) == 2


def grpc_outcomes(receiver, kind):
    """Return the status code of each method, and whether its span has failed."""
    return {
        span.name: (
            pair.value.int_value,
            span.status.code == span.status.STATUS_CODE_ERROR,
        )
        for _, span in received_spans(receiver)
        for pair in span.attributes
        if span.kind == kind and pair.key == "rpc.grpc.status_code"
    }


def test_dropped_grpc_stream_is_cancelled(tmp_path):
    source = """
import gc, grpc, threading
from concurrent.futures import ThreadPoolExecutor
gc.disable()
ended = threading.Event()
def waits(request, context):
    context.add_callback(ended.set)
    yield b"a"
    ended.wait()
methods = {"waits": grpc.unary_stream_rpc_method_handler(waits)}
server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("Shop", methods)])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
    for _ in channel.unary_stream("/Shop/waits")(b""):
        break
    print(ended.wait(20))
    # One thread runs the channel's callbacks in order, so both spans end before this one.
    called = threading.Event()
    call = channel.unary_stream("/Shop/missing")(b"")
    if call.add_callback(called.set):
        called.wait()
server.stop(None).wait()
"""
    outcomes = grpc_outcomes(compare("advised", tmp_path, source), CLIENT)

    assert outcomes == {"/Shop/waits": (1, False), "/Shop/missing": (12, True)}


def test_sync_handler_of_a_grpc_aio_server_has_its_status(tmp_path):
    source = """
import asyncio, grpc
from concurrent.futures import ThreadPoolExecutor
def rejects(request, context): context.abort(grpc.StatusCode.NOT_FOUND, "no such item")
def aborts(request, context): context.abort(grpc.StatusCode.UNAVAILABLE, details="busy")
def fails(request, context):
    context.set_code(grpc.StatusCode.INTERNAL)
    return b""
methods = {f.__name__: grpc.unary_unary_rpc_method_handler(f) for f in (rejects, aborts, fails)}
async def main():
    handlers = [grpc.method_handlers_generic_handler("Shop", methods)]
    server = grpc.aio.server(ThreadPoolExecutor(1), handlers)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        for name in methods:
            call = channel.unary_unary(f"/Shop/{name}")(b"")
            print(await call.code(), await call.details())
    await server.stop(None)
asyncio.run(main())
"""
    assert grpc_outcomes(compare("advised", tmp_path, source), SERVER) == {
        "/Shop/rejects": (5, False),
        "/Shop/aborts": (14, True),
        "/Shop/fails": (13, True),
    }
