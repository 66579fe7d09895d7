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
    """Process supervisor. Each process logs to ``logs/NAME.log`` in the build directory."""

    def __init__(self, build_dir: Path, data_dir: Path, endpoint: str) -> None:
        self._build_dir = build_dir
        self._data_dir = data_dir
        self._log_dir = build_dir / "logs"
        self._log_dir.mkdir(exist_ok=True)
        self._processes: dict[str, subprocess.Popen] = {}
        self.ports = _free_ports(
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
            "ORDERS_URL": f"http://{HOST}:{self.ports['orders']}",
            "PAYMENTS_URL": f"http://{HOST}:{self.ports['payments']}",
            "BANK_URL": f"http://{HOST}:{self.ports['bank']}",
            "NODE_PATH": str(build_dir / "node_modules"),
            "PYTHONPATH": str(SOURCE_DIR / "orders"),
            "PYTHONPYCACHEPREFIX": str(build_dir / "pycache"),
        }

    def start(self) -> None:
        """Start all processes and wait until they accept connections."""
        self._start_postgres()
        port = str(self.ports["redis"])
        self._spawn(
            "redis", ["redis-server", "--bind", HOST, "--port", port, "--save", ""]
        )
        self._spawn("bank", [self._venv("python"), SOURCE_DIR / "bank/bank.py"])
        self.start_payments()
        self.start_orders("1.4.2")
        worker = "--app mailer worker --concurrency 1 --without-gossip --without-mingle --without-heartbeat"
        self._spawn("mailer", self._instrumented("celery", worker), "1.0.0")
        register = "@opentelemetry/auto-instrumentations-node/register"
        server = SOURCE_DIR / "storefront/server.js"
        self._spawn("storefront", ["node", "--require", register, server], "2.0.0")
        for name in self.ports:
            self.wait_for(name)

    def start_payments(self) -> None:
        options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"]
        agent = f"-javaagent:{self._build_dir / AGENT_JAR}"
        main = ["-cp", self._build_dir / "classes", "Payments"]
        self._spawn("payments", ["java", *options, agent, *main], "3.1.0")

    def start_orders(self, version: str) -> None:
        arguments = (
            f"orders:app --host {HOST} --port {self.ports['orders']} --no-access-log"
        )
        self._spawn("orders", self._instrumented("uvicorn", arguments), version)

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

    def close(self) -> None:
        for name in reversed(list(self._processes)):
            # On SIGTERM, PostgreSQL would wait for running queries, and Node's
            # instrumentation flushes but keeps the process alive.
            is_interrupted = name in {"postgres", "storefront"}
            self.stop(name, signal.SIGINT if is_interrupted else signal.SIGTERM)

    def _start_postgres(self) -> None:
        owner = {}
        if os.geteuid() == 0:  # PostgreSQL does not run as root.
            nobody = pwd.getpwnam("nobody")
            os.chown(self._data_dir, nobody.pw_uid, nobody.pw_gid)
            owner = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        options = ("--no-sync", "--auth=trust", "--username=shop", "--locale=C")
        run("initdb", *options, "postgres", cwd=self._data_dir, **owner)
        address = ["-h", HOST, "-p", str(self.ports["postgres"])]
        self._spawn(
            "postgres",
            ["postgres", "-D", "postgres", "-F", "-k", "", *address],
            **owner,
        )
        self.wait_for("postgres")
        # The port opens before the server accepts sessions.
        while subprocess.call(["pg_isready", "--quiet", "--dbname", self._dsn]):
            self.check()
            time.sleep(0.2)
        schema = SOURCE_DIR / "orders/schema.sql"
        run(
            "psql",
            "-X",
            "-vON_ERROR_STOP=1",
            "-f",
            schema,
            self._dsn,
            cwd=self._data_dir,
        )

    def _spawn(
        self,
        name: str,
        command: Sequence[str | Path],
        version: str = "",
        **options: object,
    ) -> None:
        environment = self._environment | {
            "PORT": str(self.ports.get(name, "")),
            "VERSION": version,
            "OTEL_SERVICE_NAME": name,
            "OTEL_RESOURCE_ATTRIBUTES": f"service.version={version},deployment.environment.name=staging",
        }
        with self._log(name).open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command,
                cwd=self._data_dir,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                **options,
            )

    def _instrumented(self, program: str, arguments: str) -> list[str | Path]:
        launcher = self._venv("opentelemetry-instrument")
        return [launcher, self._venv(program), *arguments.split()]

    def _venv(self, program: str) -> Path:
        return self._build_dir / "venv/bin" / program

    def _log(self, name: str) -> Path:
        return self._log_dir / f"{name}.log"


def _free_ports(names: Sequence[str]) -> dict[str, int]:
    with ExitStack() as sockets:
        return {
            name: sockets.enter_context(socket.create_server((HOST, 0))).getsockname()[
                1
            ]
            for name in names
        }
