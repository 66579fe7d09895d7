"""The shop's processes. Environment variables alone configure their instrumentation."""

import os
import pwd
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from install import AGENT_JAR, SOURCE_DIR, ShopError, run

HOST = "127.0.0.1"
START_TIMEOUT_S = 180
STOP_TIMEOUT_S = 15

VERSIONS = {
    "payments": "3.1.0",
    "orders": "1.4.2",
    "mailer": "1.0.0",
    "storefront": "2.0.0",
}

INSTRUMENTATION = {
    "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
    "OTEL_PYTHON_LOGGING_AUTO_INSTRUMENTATION_ENABLED": "true",
    # Record the x-customer header in Java and in Python.
    "OTEL_INSTRUMENTATION_HTTP_SERVER_CAPTURE_REQUEST_HEADERS": "x-customer",
    "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_REQUEST": "x-customer",
    # Cloud resource detectors would contact metadata endpoints.
    "OTEL_NODE_RESOURCE_DETECTORS": "env,host,os,process",
    "OTEL_RESOURCE_PROVIDERS_AWS_ENABLED": "false",
    "OTEL_RESOURCE_PROVIDERS_AZURE_ENABLED": "false",
    "OTEL_RESOURCE_PROVIDERS_GCP_ENABLED": "false",
}


class Shop:
    """Process supervisor. A process is named ``SERVICE`` or ``SERVICE-NUMBER``."""

    def __init__(
        self,
        build_dir: Path,
        data_dir: Path,
        endpoint: str,
        log_dir: Path | None = None,
    ) -> None:
        self._build_dir = build_dir
        self._data_dir = data_dir
        self._log_dir = log_dir or build_dir / "logs"
        self._log_dir.mkdir(exist_ok=True)
        self._processes: dict[str, subprocess.Popen] = {}
        self.ports = free_ports(
            ("storefront", "orders", "payments", "bank", "postgres", "redis")
        )
        self._dsn = (
            f"host={HOST} port={self.ports['postgres']} user=shop dbname=postgres"
        )
        # Inherited OTEL_* and proxy variables could redirect the traffic.
        inherited = ("PATH", "HOME", "LANG", "JAVA_HOME", "LD_LIBRARY_PATH")
        self._environment = {
            **{name: os.environ[name] for name in inherited if name in os.environ},
            **INSTRUMENTATION,
            "OTEL_EXPORTER_OTLP_ENDPOINT": endpoint,
            "POSTGRES_DSN": self._dsn,
            "REDIS_URL": f"redis://{HOST}:{self.ports['redis']}/0",
            "BROKER_URL": f"redis://{HOST}:{self.ports['redis']}/0",
            "ORDERS_URL": f"http://{HOST}:{self.ports['orders']}",
            "PAYMENTS_URL": f"http://{HOST}:{self.ports['payments']}",
            "BANK_URL": f"http://{HOST}:{self.ports['bank']}",
            "NODE_PATH": str(build_dir / "node_modules"),
            "PYTHONPATH": str(SOURCE_DIR / "orders"),
            "PYTHONPYCACHEPREFIX": str(build_dir / "pycache"),
        }

    def start(self) -> None:
        """Start all processes and wait until they accept connections."""
        self._create_database()
        self.launch("redis")
        self.launch("bank")
        for service, version in VERSIONS.items():
            self.launch(service, version)
        for name in self.ports:
            self.wait_for(name)

    def launch(self, name: str, version: str = "") -> None:
        """Start a process without waiting for it."""
        port, options = str(self.ports.get(name, "")), {}
        match service_of(name):
            case "postgres":
                address = ["-h", HOST, "-p", port]
                command = ["postgres", "-D", "postgres", "-F", "-k", "", *address]
                options = _postgres_owner()
            case "redis" | "broker":
                command = ["redis-server", "--bind", HOST, "--port", port, "--save", ""]
            case "bank":
                command = [self._venv("python"), SOURCE_DIR / "bank/bank.py"]
            case "payments":
                tuning = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"]
                agent = f"-javaagent:{self._build_dir / AGENT_JAR}"
                main = ["-cp", self._build_dir / "classes", "Payments"]
                command = ["java", *tuning, agent, *main]
            case "orders":
                arguments = f"orders:app --host {HOST} --port {port} --no-access-log"
                command = self._instrumented("uvicorn", arguments)
            case "mailer":
                worker = "--app mailer worker --concurrency 1 --without-gossip --without-mingle --without-heartbeat"
                command = self._instrumented("celery", worker)
            case _:
                register = "@opentelemetry/auto-instrumentations-node/register"
                server = SOURCE_DIR / "storefront/server.js"
                command = ["node", "--require", register, server]
        with self._log(name).open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command,
                cwd=self._working_dir(name, version),
                env=self._environment_of(name, version),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                **options,
            )

    def wait_for(self, name: str) -> None:
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline:
            self.check()
            with (
                suppress(OSError),
                socket.create_connection((HOST, self.ports[name]), 1),
            ):
                return
            time.sleep(0.2)
        raise ShopError(
            f"{name} did not start within {START_TIMEOUT_S} s; see {self._log(name)}"
        )

    def check(self) -> None:
        """Raise `ShopError` if a process has exited unexpectedly."""
        for name, process in self._processes.items():
            if (status := process.poll()) is not None:
                raise ShopError(
                    f"{name} exited with status {status}; see {self._log(name)}"
                )

    def stop(self, name: str, signal_number: int = signal.SIGTERM) -> None:
        process = self._processes.pop(name)
        process.send_signal(signal_number)
        try:
            process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def shut_down(self, name: str) -> None:
        # On SIGTERM, PostgreSQL would wait for running queries, and Node's
        # instrumentation flushes but keeps the process alive.
        is_interrupted = service_of(name) in {"postgres", "storefront"}
        self.stop(name, signal.SIGINT if is_interrupted else signal.SIGTERM)

    def close(self) -> None:
        for name in reversed(list(self._processes)):
            self.shut_down(name)

    def wait_for_postgres(self) -> None:
        self.wait_for("postgres")
        # The port opens before the server accepts sessions.
        while subprocess.call(["pg_isready", "--quiet", "--dbname", self._dsn]):
            self.check()
            time.sleep(0.2)

    def psql(self, *arguments: str | Path, script: str = "") -> None:
        command = ("psql", "-X", "-vON_ERROR_STOP=1", *arguments, self._dsn)
        run(*command, cwd=self._data_dir, input=script)

    def _create_database(self) -> None:
        if owner := _postgres_owner():
            os.chown(self._data_dir, owner["user"], owner["group"])
        options = ("--no-sync", "--auth=trust", "--username=shop", "--locale=C")
        run("initdb", *options, "postgres", cwd=self._data_dir, **owner)
        self.launch("postgres")
        self.wait_for_postgres()
        self.psql("-f", SOURCE_DIR / "orders/schema.sql")

    def _working_dir(self, name: str, version: str) -> Path:  # noqa: ARG002 - for subclasses
        return self._data_dir

    def _environment_of(self, name: str, version: str) -> dict[str, str]:
        return self._environment | {
            "PORT": str(self.ports.get(name, "")),
            "VERSION": version,
            "OTEL_SERVICE_NAME": service_of(name),
            "OTEL_RESOURCE_ATTRIBUTES": f"service.version={version},deployment.environment.name=staging",
        }

    def _instrumented(self, program: str, arguments: str) -> list[str | Path]:
        launcher = self._venv("opentelemetry-instrument")
        return [launcher, self._venv(program), *arguments.split()]

    def _venv(self, program: str) -> Path:
        return self._build_dir / "venv/bin" / program

    def _log(self, name: str) -> Path:
        return self._log_dir / f"{name}.log"


def service_of(name: str) -> str:
    return name.partition("-")[0]


def _postgres_owner() -> dict:
    if os.geteuid():
        return {}
    nobody = pwd.getpwnam("nobody")  # PostgreSQL does not run as root.
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def free_ports(names: Sequence[str]) -> dict[str, int]:
    with ExitStack() as sockets:
        return {
            name: sockets.enter_context(socket.create_server((HOST, 0))).getsockname()[
                1
            ]
            for name in names
        }
