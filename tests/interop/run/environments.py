"""Cached environments with third-party programs, and runs of commands inside them."""

import fcntl
import hashlib
import os
import subprocess
import sys
from pathlib import Path

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.processes.requirements import cannot_run

HERE = Path(__file__).parent
CACHE = HERE.parents[2] / "build" / "run-environments"
ZEROSTATE = Path(sys.executable).with_name("zerostate")


def install(name: str) -> Path:
    """Return an environment with the packages of `name`.txt, but without ZeroState."""
    pins = HERE / f"{name}.txt"
    digest = hashlib.sha256(pins.read_bytes() + sys.version.encode()).hexdigest()
    folder = CACHE / name
    stamp = folder / f"installed-{digest[:16]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with pins.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if stamp.exists():
            return folder
        create = [sys.executable, "-m", "venv", "--clear", "--without-pip", folder]
        subprocess.run(create, check=True)
        python = folder / "bin" / "python"
        # pip is slower, but follows pip's configuration of the index.
        for installer in (
            ["uv", "pip", "install", "--python", python],
            ["pip", "--python", python, "install"],
        ):
            command = [sys.executable, "-m", *installer, "--no-deps", "-r", pins]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode == 0:
                stamp.touch()
                return folder
    return cannot_run("pypi", f"cannot install {pins.name}: {done.stderr[-300:]}")


def activated(environment):
    """Return the variables of a user who has activated `environment`."""
    return {
        "PATH": f"{environment / 'bin'}{os.pathsep}{os.defpath}",
        "VIRTUAL_ENV": str(environment),
        "HOME": str(environment / "home"),
        "LANG": "C.UTF-8",
        "AWS_EC2_METADATA_DISABLED": "true",
    }


def run_in(environment, directory, command, receiver=None, **variables):
    """Run `command` in `directory`, as a user who has activated `environment`."""
    environ = activated(environment) | variables
    if receiver is not None:
        environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{receiver.port}"
        environ["OTEL_EXPORTER_OTLP_PROTOCOL"] = "http/protobuf"
    return subprocess.run(
        command,
        cwd=directory,
        env=environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
    )


def received_spans(receiver):
    """Return the scope name and the message of each span."""
    return [
        (scope.scope.name, span)
        for request in receiver.requests
        if request.path == "/v1/traces"
        for block in ExportTraceServiceRequest.FromString(
            request.payload
        ).resource_spans
        for scope in block.scope_spans
        for span in scope.spans
    ]
