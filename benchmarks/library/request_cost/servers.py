"""The servers of the benchmark: one for each framework and tracer, and Redis."""

import http.client
import os
import socket
import sqlite3
import sys
import time
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.library.request_cost.receiver import Receiver, receiving

HERE = Path(__file__).parent
ENVIRONMENT = HERE.parents[2] / ".venv-bench"
FRAMEWORKS = ("flask", "fastapi", "django")
TIMEOUT_S = 180
SERVER_CORE = max(os.sched_getaffinity(0))


class Tracer(NamedTuple):
    launcher: list[str]
    variables: dict[str, str]
    """``{receiver}`` stands for the address of the receiver."""


_OTLP = {
    "OTEL_EXPORTER_OTLP_ENDPOINT": "http://{receiver}",
    "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
    "OTEL_SERVICE_NAME": "shop",
}
_ZEROSTATE = [str(Path(sys.executable).with_name("zerostate")), "run"]
_SAMPLING = {
    "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
    "OTEL_TRACES_SAMPLER_ARG": "0.1",
}
_HEAD_ONLY = {"ZEROSTATE_SAMPLE_BY_OUTCOME": "false"}
_SDK = {
    "OTEL_PYTHON_CONFIGURATOR": "configurator",
    "OTEL_PYTHON_LOGGING_AUTO_INSTRUMENTATION_ENABLED": "true",
    # Like the other tracers, it then exports within the round of a request.
    "OTEL_BSP_SCHEDULE_DELAY": "1000",
    "OTEL_BLRP_SCHEDULE_DELAY": "1000",
}
_DATADOG = {
    "DD_TRACE_AGENT_URL": "http://{receiver}",
    "DD_INSTRUMENTATION_TELEMETRY_ENABLED": "0",
    "DD_REMOTE_CONFIGURATION_ENABLED": "0",
    "DD_CRASHTRACKING_ENABLED": "0",
}
TRACERS = {
    "untraced": Tracer([], {}),
    "zerostate": Tracer(_ZEROSTATE, _OTLP),
    "zerostate-0.1": Tracer(_ZEROSTATE, _OTLP | _SAMPLING),
    "head-only-0.1": Tracer(_ZEROSTATE, _OTLP | _SAMPLING | _HEAD_ONLY),
    "opentelemetry": Tracer(["opentelemetry-instrument"], _OTLP | _SDK),
    "otel-0.1": Tracer(["opentelemetry-instrument"], _OTLP | _SDK | _SAMPLING),
    "sentry": Tracer([], {"SENTRY_DSN": "http://key@{receiver}/1"}),
    "ddtrace": Tracer(["ddtrace-run"], _DATADOG),
}


class Server(NamedTuple):
    process: psutil.Popen
    port: int
    log: Path
    receiver: Receiver | None = None

    def wait_until_listening(self):
        deadline_s = time.monotonic() + TIMEOUT_S
        while self.process.poll() is None and time.monotonic() < deadline_s:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    return
            time.sleep(0.2)
        sys.exit(f"{self.log.stem} did not start:\n{self.log.read_text()}")

    def request(self, path, count):
        """Send requests one after another, with their number in place of ``{}``."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, TIMEOUT_S)
        with closing(connection):
            for number in range(count):
                connection.request("GET", path.format(number))
                response = connection.getresponse()
                response.read()
                if response.status != http.HTTPStatus.OK:
                    sys.exit(f"{self.log.stem} failed:\n{self.log.read_text()}")

    def cpu_ns(self):
        """Return the CPU time of all its processes and threads."""
        return sum(map(_cpu_ns, self._processes()))

    def memory_bytes(self):
        """Return the resident memory of the process that serves the requests."""
        return max(self._processes(), key=_cpu_ns).memory_info().rss

    def _processes(self):
        return [self.process, *self.process.children(recursive=True)]


def _cpu_ns(process):
    # Linux's clock id for a process. /proc counts only in ticks of 10 ms.
    return time.clock_gettime_ns(~process.pid << 3 | 2)


def _free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextmanager
def _running(command, log, variables=None):
    with log.open("w") as output:
        process = psutil.Popen(
            command, env=variables, cwd=log.parent, stdout=output, stderr=output
        )
    try:
        yield process
    finally:
        process.terminate()
        process.wait(TIMEOUT_S)


@contextmanager
def backends(directory):
    """Start Redis and fill the database. Yield the variables that name them."""
    database = directory / "shop.db"
    with closing(sqlite3.connect(database)) as connection, connection:
        connection.execute("create table item(id integer primary key, shelf, name)")
        connection.execute("create index by_shelf on item(shelf)")
        rows = [(number, number % 100, f"item {number}") for number in range(400)]
        connection.executemany("insert into item values (?, ?, ?)", rows)
    port, log = _free_port(), directory / "redis.log"
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with _running(command, log) as process:
        Server(process, port, log).wait_until_listening()
        yield {"DATABASE": str(database), "REDIS_PORT": str(port)}


@contextmanager
def serving(framework, tracer_name, directory, backend_variables):
    """Start the application, with a receiver for its tracer."""
    tracer, port = TRACERS[tracer_name], _free_port()
    if framework == "fastapi":
        command = ["uvicorn", "--factory", "application:fastapi", "--no-access-log"]
        command += ["--port", str(port)]
    else:
        command = ["gunicorn", f"application:{framework}()", "--timeout", "0"]
        command += ["--bind", f"127.0.0.1:{port}"]
    variables = backend_variables | {
        "PATH": f"{ENVIRONMENT / 'bin'}:/usr/bin:/bin",
        "VIRTUAL_ENV": str(ENVIRONMENT),
        "HOME": str(directory),
        "PYTHONPATH": str(HERE),
        # Otherwise the layout of their dictionaries makes equal servers differ in speed.
        "PYTHONHASHSEED": "0",
        # The environment also has logfire, whose plugin pydantic would load.
        "PYDANTIC_DISABLE_PLUGINS": "__all__",
    }
    if framework == "django":
        variables["DJANGO_SETTINGS_MODULE"] = "application"
    log = directory / f"{framework} under {tracer_name}.log"
    with receiving() as receiver:
        for name, value in tracer.variables.items():
            variables[name] = value.format(receiver=receiver.address)
        with _running(tracer.launcher + command, log, variables) as process:
            # Virtual cores differ in speed, and a process tends to stay on its core.
            process.cpu_affinity([SERVER_CORE])
            yield Server(process, port, log, receiver)
