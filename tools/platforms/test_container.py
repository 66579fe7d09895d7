"""Build both container images, run them, and send to them from other network namespaces.

It uses Docker if an engine runs. Otherwise it needs root, buildah, debootstrap and iproute2.
It imports only the standard library.
"""

import argparse
import http.client
import json
import os
import re
import secrets
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

from container_engines import (
    ISOLATE,
    STACK_NAME,
    TARGETS,
    Buildah,
    Container,
    Docker,
    Options,
    output,
    run,
    succeeds,
)

MAX_STACK_BYTES: Final = 405_000_000
"""The limit for /opt in the target ``stack``. With the overhead of the layer format, the
image then adds at most 410 MB to its base, half as much as the full one."""

WAIT_S: Final = 120
"""Enough for a start on a busy machine, and for several of Docker's health checks."""

POLL_S: Final = 0.5

EXPORT: Final = """
import os, sys
protocol, endpoint, token = sys.argv[1:]
os.environ["OTEL_EXPORTER_OTLP_PROTOCOL"] = protocol
os.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = endpoint
if token:
    os.environ["OTEL_EXPORTER_OTLP_HEADERS"] = f"Authorization=Bearer%20{token}"
from zerostate import TelemetryConfig, init_tracer
with init_tracer(TelemetryConfig(service_name="sibling")) as telemetry:
    with telemetry.get_tracer("sibling").start_as_current_span(protocol) as span:
        print(f"{span.get_span_context().trace_id:032x}")
"""


def main() -> None:
    """Exit with an error at the first check that fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--compose",
        action="store_true",
        help="also test the Compose file, which needs Docker and the default ports",
    )
    parser.add_argument("--built-in", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    # Clean up after `kill` as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if arguments.built_in:
        buildah = Buildah(arguments.built_in)
        buildah.create_network()
        check_images(buildah)
    elif succeeds("docker", "info"):
        docker = Docker()
        docker.build()
        check_images(docker)
        if arguments.compose:
            with healthy("the Compose file", docker.compose()) as container:
                check_open(container)
    elif arguments.compose:
        sys.exit("--compose needs a Docker engine, but `docker info` fails")
    elif not all(map(shutil.which, ("buildah", "debootstrap", "ip"))) or os.geteuid():
        sys.exit("start Docker, or run as root with buildah, debootstrap and iproute2")
    else:
        with tempfile.TemporaryDirectory(prefix="zerostate-container-") as directory:
            # The build needs this machine's network; the containers get none of it.
            Buildah(Path(directory)).build()
            run(*ISOLATE, "--net", sys.executable, __file__, "--built-in", directory)


def check_images(engine: Docker | Buildah) -> None:
    for target in TARGETS:
        with healthy(f"{target}: defaults", engine.start(target, Options())) as stack:
            check_tokens(stack)
            check_contents(stack, target)

    options = Options(variables={"ZEROSTATE_OPEN_ALL": "1"})
    with healthy("without tokens", engine.start("stack", options)) as stack:
        check_open(stack)

    free_ports = ["up", "--otlp-http=0", "--otlp-grpc=0", "--ui=0"]
    options = Options(
        arguments=free_ports, variables=options.variables, on_host_network=True
    )
    with healthy("on the host's network", engine.start("stack", options)) as stack:
        expect("exposed ports", ready_event(stack)["access"], [])

    with certificate() as directory:
        tls = [
            "--tls-cert=/tls/cert",
            "--tls-key=/tls/key",
            "--tls-client-ca=/tls/cert",
        ]
        options = Options(arguments=[*free_ports, *tls], mounts={directory: "/tls"})
        with healthy(
            "mutual TLS, other ports", engine.start("stack", options)
        ) as stack:
            expect("scheme", str(ready_event(stack)["ui"])[:6], "https:")
    print("All container checks passed.")


def check_tokens(stack: Container) -> None:
    """Check that the ports are reachable, need tokens, and accept those that the log suggests."""
    expect("export without a token", export(stack, "1" * 32), 401)
    expect("query without a token", request(stack, 16686, "/api/services"), 401)
    commands = re.findall(r'docker exec CONTAINER ([^"]+)', stack.log())
    read, write = (
        re.findall(r"zs_\S+", stack.execute(command.replace("NAME", name).split()))[0]
        for command, name in zip(commands, ("reader", "writer"), strict=True)
    )
    check_delivery(stack, read, write)


def check_open(stack: Container) -> None:
    """Check that no token is needed, and the limits that apply instead."""
    trace_id = check_delivery(stack, "", "")
    stack.sibling(["zerostate", "services", f"--url=http://{STACK_NAME}:16686"])
    status = request(stack, 16686, "/api/services", Host="traces.example")
    expect("query with a public name as Host", status, 403)
    expect("deletion from the host", request(stack, 16686, "/api/zs/delete", {}), 401)
    stack.execute(["zerostate", "trace", "delete", "--yes", trace_id])
    expect("deleted trace", request(stack, 16686, f"/api/traces/{trace_id}"), 404)


def check_delivery(stack: Container, read: str, write: str) -> str:
    """Send from the host and from a sibling, query from the host, and return a trace id."""
    trace_ids = [secrets.token_hex(16)]
    expect("export from the host", export(stack, trace_ids[0], write), 200)
    for protocol, port in (("http/protobuf", 4318), ("grpc", 4317)):
        endpoint = f"http://{STACK_NAME}:{port}"
        trace_ids.append(
            stack.sibling(["python", "-c", EXPORT, protocol, endpoint, write])
        )
    for path in ("/", *(f"/api/traces/{trace_id}" for trace_id in trace_ids)):
        expect(f"GET {path}", request(stack, 16686, path, token=read), 200)
    return trace_ids[0]


def check_contents(stack: Container, target: str) -> None:
    modules = "clickhouse_connect, pyarrow.compute, pyarrow.parquet, zstandard"
    if target == "full":
        modules += ", libp2p, mcp, wasmtime"
    stack.execute(["python", "-c", f"import {modules}"])
    size_bytes = int(stack.execute(["du", "--summarize", "--bytes", "/opt"]).split()[0])
    print(f"    /opt has {size_bytes / 1e6:.0f} MB", flush=True)
    if target == "stack" and size_bytes > MAX_STACK_BYTES:
        sys.exit(f"the image exceeds its limit of {MAX_STACK_BYTES / 1e6:.0f} MB")


@contextmanager
def healthy(
    title: str, starting: AbstractContextManager[Container]
) -> Iterator[Container]:
    """Yield a container once its health check passes, and show its log after a failure."""
    print(f"==> {title}", flush=True)
    with starting as container:
        try:
            wait_for("the health check", container.is_healthy)
            wait_for("the ready event", lambda: '"ready"' in container.log())
            yield container
        except BaseException:
            print(container.log(), file=sys.stderr)
            raise


@contextmanager
def certificate() -> Iterator[Path]:
    """Yield a directory with a self-signed ``cert`` and its ``key``, readable by all."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        output(
            *("openssl", "req", "-x509", "-nodes", "-subj", f"/CN={STACK_NAME}"),
            *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-keyout", directory / "key", "-out", directory / "cert"),
        )
        for path in (directory, *directory.iterdir()):
            path.chmod(0o755)
        yield directory


def export(stack: Container, trace_id: str, token: str = "") -> int:
    now_ns = time.time_ns()
    span = {"traceId": trace_id, "spanId": "1" * 16, "name": "from the host"}
    span |= {"startTimeUnixNano": str(now_ns - 1), "endTimeUnixNano": str(now_ns)}
    body = {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}
    return request(stack, 4318, "/v1/traces", body, token)


def request(
    stack: Container,
    port: int,
    path: str,
    body: object = None,
    token: str = "",
    **headers: str,
) -> int:
    """Send a request from the host, and return its status."""
    if token:
        headers["Authorization"] = f"Bearer {token}"
    connection = http.client.HTTPConnection(stack.address(port), timeout=WAIT_S)
    try:
        if body is None:
            connection.request("GET", path, headers=headers)
        else:
            headers["Content-Type"] = "application/json"
            connection.request("POST", path, json.dumps(body), headers)
        return connection.getresponse().status
    finally:
        connection.close()


def ready_event(stack: Container) -> dict[str, object]:
    [line] = (line for line in stack.log().splitlines() if '"ready"' in line)
    return dict(json.loads(line))


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out after {WAIT_S} s waiting for {what}")
        time.sleep(POLL_S)


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        sys.exit(f"{what}: expected {expected!r}, got {actual!r}")


if __name__ == "__main__":
    main()
