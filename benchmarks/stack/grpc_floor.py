"""CPU time of gRPC servers with an empty handler: `python -m benchmarks.stack.grpc_floor`.

No receiver that is built on one of these servers can be cheaper. Each gets the requests of
the row `recorded-grpc` of `ingest.py`, and neither decompresses nor decodes them. Servers
that are not dependencies of the stack are measured if they are installed; `--python` names
another interpreter for the servers.
"""

import argparse
import asyncio
import itertools
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from benchmarks.support.senders import GRPC_HEADERS, GrpcSender, send_all
from benchmarks.support.servers import START_TIMEOUT_S, Server, cpu_when_idle_s

SENDERS = 4
SERVICE, _, METHOD = GRPC_HEADERS[b":path"].decode()[1:].partition("/")
OPTIONS = [("grpc.per_message_decompression", 0), ("grpc.http2.bdp_probe", 0)]
EMPTY_MESSAGE = bytes(5)


async def app(scope, receive, send) -> None:
    """Answer any gRPC call with an empty message, as an ASGI application."""
    if scope["type"] != "http":
        return
    while (await receive()).get("more_body"):
        pass
    headers = [(b"content-type", b"application/grpc")]
    start = {"status": 200, "headers": headers, "trailers": True}
    await send({"type": "http.response.start", **start})
    await send({"type": "http.response.body", "body": EMPTY_MESSAGE})
    await send({"type": "http.response.trailers", "headers": [(b"grpc-status", b"0")]})


async def serve_grpcio(form: str, port: int) -> None:
    """Serve until terminated. Threads pass each message to the event loop, which stores it."""
    import grpc.aio

    loop = asyncio.get_running_loop()

    async def unary(_message: bytes, _context: object) -> bytes:
        return b""

    async def streaming(_messages: object, context: grpc.aio.ServicerContext) -> bytes:
        await context.read()
        return b""

    def handed_over(message: bytes, context: object) -> bytes:
        return asyncio.run_coroutine_threadsafe(unary(message, context), loop).result()

    handler = {
        "asyncio-streaming": grpc.stream_unary_rpc_method_handler(streaming),
        "asyncio-unary": grpc.unary_unary_rpc_method_handler(unary),
        "threads-streaming": grpc.stream_unary_rpc_method_handler(
            lambda messages, context: handed_over(next(messages), context)
        ),
        "threads-unary": grpc.unary_unary_rpc_method_handler(handed_over),
        "threads-alone": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
    }[form]
    handlers = [grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler})]
    if form.startswith("asyncio"):
        server = grpc.aio.server(handlers=handlers, options=OPTIONS)
    else:
        server = grpc.server(ThreadPoolExecutor(SENDERS), handlers, options=OPTIONS)
    server.add_insecure_port(f"127.0.0.1:{port}")
    if starting := server.start():
        await starting
    await asyncio.Event().wait()


APP = "benchmarks.stack.grpc_floor:app"
GRPCIO = (
    "-c",
    "import benchmarks.stack.grpc_floor as f, sys, uvloop; uvloop.run(f.serve_grpcio(sys.argv[1], {port}))",
)
FORMS = ("asyncio-streaming", "asyncio-unary", "threads-streaming", "threads-unary")
SERVERS = {
    **{f"grpcio {form}": ("grpc", *GRPCIO, form) for form in (*FORMS, "threads-alone")},
    "uvicorn with zttp": (
        *("zttp", "-m", "uvicorn", APP, "--port", "{port}"),
        *("--http", "zttp", "--http2", "--no-access-log", "--log-level", "error"),
    ),
    "hypercorn": (
        *("hypercorn", "-m", "hypercorn", APP, "-b", "127.0.0.1:{port}"),
        *("--workers", "0", "--worker-class", "uvloop", "--config", "{config}"),
    ),
    "pyvoy": (
        "pyvoy",
        "-c",
        "import pyvoy._cli as cli; cli.main()",
        APP,
        "--port",
        "{port}",
    ),
}
"""The module that each server needs, and the arguments of its interpreter."""


def worker_of(pid: int) -> int:
    """Return the process that serves the requests, which is a launcher's only child."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return worker_of(int(children[0])) if children else pid


def wait_for(port: int) -> None:
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline_s:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return
        time.sleep(0.1)
    raise SystemExit(f"no server on port {port}")


def cpu_us_per_request(command: list[str], requests: list[bytes]) -> float:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        print("keep_alive_max_requests = 1000000000", file=config, flush=True)
        command = [each.format(port=port, config=config.name) for each in command]
        with subprocess.Popen(
            command, cwd=Path(__file__).parents[2], stdout=subprocess.DEVNULL
        ) as process:
            try:
                wait_for(port)
                server = Server(worker_of(process.pid), 0, "", Path(), port)
                send_all(server, requests[:500], SENDERS, GrpcSender)
                before_s = cpu_when_idle_s(server.pid)
                send_all(server, requests, SENDERS, GrpcSender)
                return (cpu_when_idle_s(server.pid) - before_s) * 1e6 / len(requests)
            finally:
                process.terminate()


def main() -> None:
    # The servers import this module, perhaps in an environment without the stack.
    from benchmarks.stack.ingest import add_recording_option, chosen_recording

    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("--requests", type=int, default=5_000)
    parser.add_argument("--runs", type=int, default=3, help="runs per median")
    add_recording_option(parser)
    options = parser.parse_args()
    bodies, counts = zip(*chosen_recording(options).requests(20_000), strict=True)
    encoded = [GrpcSender.encode(body, "") for body in bodies]
    requests = list(itertools.islice(itertools.cycle(encoded), options.requests))
    for name, (module, *arguments) in SERVERS.items():
        probe = [options.python, "-c", f"import {module}"]
        if subprocess.run(probe, capture_output=True, check=False).returncode:
            print(f"{name:<26} not installed")
            continue
        request_us = statistics.median(
            cpu_us_per_request([options.python, *arguments], requests)
            for _ in range(options.runs)
        )
        span_us = request_us / statistics.mean(counts)
        print(f"{name:<26} {request_us:5.0f} us/request {span_us:5.1f} us/span")


if __name__ == "__main__":
    main()
