"""The servers around an application: PostgreSQL, Redis and Traefik."""

import json
import shutil
import signal
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.accuracy.real_applications.application import (
    CACHE_PORT,
    DATABASE_PORT,
    HOST,
    OTLP_PORT,
    PROXY_PORT,
)
from benchmarks.accuracy.real_applications.processes import Process, is_listening
from benchmarks.accuracy.real_applications.relay import Relay

POSTGRES_DIR = Path("/usr/lib/postgresql/15/bin")
DIRECT_DATABASE_PORT = 15432
DIRECT_CACHE_PORT = 16379
PROXY_TIMEOUT_S = 30


class RelayedServer:
    """A server that the application reaches through a relay."""

    def __init__(self, process: Process, relay: Relay) -> None:
        self.process = process
        self.relay = relay

    def start(self) -> None:
        self.process.start()
        self.relay.start()

    def stop(self) -> None:
        self.relay.stop()
        self.process.stop()


class Database(RelayedServer):
    """PostgreSQL. The application's database, role and password are all `app`."""

    def __init__(self, directory: Path, log_dir: Path) -> None:
        directory.mkdir()
        shutil.chown(directory, "postgres")
        account = {"user": "postgres", "cwd": directory}
        options = ["--auth-host=md5", "--auth-local=trust", "--no-sync", "-E", "UTF8"]
        subprocess.check_output([POSTGRES_DIR / "initdb", *options, "."], **account)
        port = str(DIRECT_DATABASE_PORT)
        self._address = ["-h", directory, "-p", port, "-U", "postgres"]
        self._psql = [POSTGRES_DIR / "psql", *self._address, "-qAtX"]
        process = Process(
            # Without fsync, other users of the disk cause no unlabelled incidents.
            [POSTGRES_DIR / "postgres", "-F", "-D", ".", "-k", directory, "-p", port],
            log_dir / "postgres.log",
            is_ready=self._is_ready,
            stop_signal=signal.SIGINT,
            **account,
        )
        super().__init__(process, Relay(DATABASE_PORT, DIRECT_DATABASE_PORT))

    def create(self) -> None:
        self.execute("CREATE ROLE app LOGIN CREATEDB PASSWORD 'app'", "postgres")
        self.execute("CREATE DATABASE app OWNER app", "postgres")

    def execute(self, statement: str, database: str = "app") -> str:
        command = [*self._psql, database, "-c", statement]
        return subprocess.check_output(command, text=True, stderr=subprocess.PIPE)

    @contextmanager
    def open_transaction(self, statement: str, database: str = "app") -> Iterator[None]:
        command = [*self._psql, database]
        with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as session:
            print(f"BEGIN; {statement};", file=session.stdin, flush=True)
            yield

    def disconnect_application(self) -> None:
        self.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'"
        )

    def _is_ready(self) -> bool:
        return subprocess.call([POSTGRES_DIR / "pg_isready", "-q", *self._address]) == 0


class Cache(RelayedServer):
    def __init__(self, tools_dir: Path, log_dir: Path) -> None:
        port = str(DIRECT_CACHE_PORT)
        self._client = [tools_dir / "redis-cli", "-p", port]
        process = Process(
            [tools_dir / "redis-server", "--bind", HOST, "--port", port, "--save", ""],
            log_dir / "redis.log",
            is_ready=lambda: is_listening(DIRECT_CACHE_PORT),
            cwd=log_dir,
        )
        super().__init__(process, Relay(CACHE_PORT, DIRECT_CACHE_PORT))

    def execute(self, *command: str) -> None:
        subprocess.check_output([*self._client, *command])


class Proxy(Process):
    def __init__(
        self, directory: Path, tools_dir: Path, log_dir: Path, sampling_rate: float
    ) -> None:
        directory.mkdir()
        self._directory = directory
        receiver = f"http://{HOST}:{OTLP_PORT}/v1"
        command = [
            tools_dir / "traefik",
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
            f"--entryPoints.web.address={HOST}:{PROXY_PORT}",
            f"--providers.file.directory={directory}",
            "--providers.providersThrottleDuration=100ms",
            f"--serversTransport.forwardingTimeouts.responseHeaderTimeout={PROXY_TIMEOUT_S}s",
            f"--tracing.otlp.http.endpoint={receiver}/traces",
            f"--tracing.sampleRate={sampling_rate}",
            f"--metrics.otlp.http.endpoint={receiver}/metrics",
        ]
        super().__init__(
            command,
            log_dir / "traefik.log",
            is_ready=lambda: is_listening(PROXY_PORT),
            env={"USER": "root"},
        )

    def route_to(self, service: str, ports: Iterable[int]) -> None:
        servers = [{"url": f"http://{HOST}:{port}"} for port in ports]
        config = {
            "routers": {service: {"rule": "PathPrefix(`/`)", "service": service}},
            "services": {service: {"loadBalancer": {"servers": servers}}},
        }
        draft = self._directory / "draft"
        draft.write_text(json.dumps({"http": config}))
        draft.replace(self._directory / "routes.yaml")
