"""Smoke-test the installed library and stack, using only what the extra `stack` installs.

Run it with the interpreter of the environment under test. It starts `zerostate up` on a
copy of released data, exports over HTTP and gRPC, queries the spans and verifies a task.
"""

import gzip
import json
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import httpx

RELEASED: Final = Path(__file__).resolve().parents[2] / "tests/data/released/14f290e9"
ZEROSTATE: Final = Path(sys.executable).with_name("zerostate")
START_TIMEOUT_S: Final = 90
EXPORT: Final = """
import sys
from zerostate import TelemetryConfig, init_tracer
with init_tracer(TelemetryConfig(service_name="smoke")) as telemetry:
    with telemetry.get_tracer("smoke").start_as_current_span(sys.argv[1]):
        pass
"""


def main() -> None:
    """Exit with an error at the first step that fails."""
    with ExitStack() as held:
        listeners = [
            held.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)
        ]
        http, grpc, ui = (str(listener.getsockname()[1]) for listener in listeners)
    with tempfile.TemporaryDirectory() as directory:
        data = _copy_released_traces(Path(directory))
        ports = ("--otlp-http", http, "--otlp-grpc", grpc, "--ui", ui)
        command = (ZEROSTATE, "up", "--data", data, "--keep", "36500d", *ports)
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as stack:
            try:
                url = f"http://127.0.0.1:{ui}"
                _wait_until_ready(stack, url)
                _export_and_query("http/protobuf", http, url)
                _export_and_query("grpc", grpc, url)
                _verify_task(url)
            finally:
                stack.send_signal(signal.SIGTERM)
    if stack.returncode:
        sys.exit(f"zerostate up exited with {stack.returncode}")
    print(f"Python {sys.version.split()[0]}: exported, queried and verified")


def _copy_released_traces(data: Path) -> Path:
    for segment in RELEASED.glob("stack/*.parquet"):
        shutil.copy(segment, data)
    catalog = (RELEASED / "stack/catalog.db.gz").read_bytes()
    (data / "catalog.db").write_bytes(gzip.decompress(catalog))
    return data


def _wait_until_ready(stack: subprocess.Popen[bytes], url: str) -> None:
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while stack.poll() is None and time.monotonic() < deadline_s:
        try:
            httpx.get(f"{url}/readyz", timeout=START_TIMEOUT_S).raise_for_status()
        except httpx.TransportError:
            time.sleep(0.2)
        else:
            return
    sys.exit("zerostate up did not start")


def _export_and_query(protocol: str, port: str, url: str) -> None:
    variables = {
        "OTEL_EXPORTER_OTLP_PROTOCOL": protocol,
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{port}",
    }
    subprocess.run([sys.executable, "-c", EXPORT, protocol], env=variables, check=True)
    query = {"q": f'{{ name = "{protocol}" }}'}
    response = httpx.get(f"{url}/tempo/api/search", params=query, timeout=60)
    if len(response.raise_for_status().json()["traces"]) != 1:
        sys.exit(f"expected one trace sent over {protocol}, got {response.text}")


def _verify_task(url: str) -> None:
    trace_id = json.loads((RELEASED / "facts.json").read_text())["tasks"][0]["trace_id"]
    # Exits with 0 only if the verdict is "verified".
    verify = (ZEROSTATE, "trace", "verify", trace_id, "--url", url)
    subprocess.run(verify, stdout=subprocess.DEVNULL, check=True)
    response = httpx.get(f"{url}/api/zs/tasks/{trace_id}", timeout=60)
    if response.raise_for_status().json()["verdict"] != "verified":
        sys.exit(f"expected a verified task, got {response.text}")


if __name__ == "__main__":
    main()
