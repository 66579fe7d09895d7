"""The shop with several instances per service, runtime settings and deployments."""

import itertools
import os
import signal
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import ClassVar

from install import ShopError, run
from services import HOST, START_TIMEOUT_S, VERSIONS, Shop, free_ports, service_of

CALLEES = {"storefront": "orders", "orders": "payments"}
POOL_SIZE = 4
METRIC_INTERVAL_MS = 10_000
"""The default of 60 s would leave one point per fault."""


class Cluster(Shop):
    """A `Shop` whose traffic goes to the instances in `active`."""

    replicas: ClassVar = {"payments": 1, "orders": 2, "mailer": 1, "storefront": 1}
    broker = "redis"
    """The process that has the queue."""
    exports_metrics = False

    def __init__(
        self, build_dir: Path, data_dir: Path, endpoint: str, log_dir: Path
    ) -> None:
        super().__init__(build_dir, data_dir, endpoint, log_dir)
        self.active = {name: [name] for name in ("postgres", "redis", "bank")}
        self.versions = dict(VERSIONS)
        self._numbers = itertools.count(1)

    def sample(self, ratio: float) -> None:
        """Make the services that start from now on keep this share of the traces."""
        self._environment |= {
            "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
            "OTEL_TRACES_SAMPLER_ARG": str(ratio),
        }
        # Only the metrics then count every request.
        self.exports_metrics = True

    def start(self) -> None:
        self._create_database()
        for name in ("redis", "bank"):
            self.launch(name)
            self.wait_for(name)
        for service, version in self.versions.items():
            self.route(service, self.add_instances(service, version))

    def add_instances(self, service: str, version: str) -> list[str]:
        """Start a full set of instances, which receive no requests until `route`."""
        count = self.replicas[service]
        names = [f"{service}-{next(self._numbers)}" for _ in range(count)]
        self.ports |= free_ports(names)
        self.configure(names, pool_size=POOL_SIZE)
        if callee := CALLEES.get(service):
            self.configure(names, upstreams=self._urls(callee))
        for name in names:
            self.launch(name, version)
        for name in names:
            self.wait_for(name)
        return names

    def route(self, service: str, names: list[str]) -> None:
        self.active[service] = names
        for caller, callee in CALLEES.items():
            if callee == service:
                self.configure(
                    self.active.get(caller, []), upstreams=self._urls(callee)
                )

    def configure(self, names: list[str], **settings: object) -> None:
        for name, (key, value) in itertools.product(names, settings.items()):
            directory = self._settings_dir(name)
            directory.mkdir(parents=True, exist_ok=True)
            (directory / "next").write_text(str(value))
            (directory / "next").replace(directory / key)

    def launch(self, name: str, version: str = "") -> None:
        self._log(name).unlink(missing_ok=True)  # `wait_for` reads it.
        super().launch(name, version)
        if os.nice(0):
            process = self._processes[name]
            threading.Thread(target=_pass_on_nice, args=(process,), daemon=True).start()

    def wait_for(self, name: str) -> None:
        if service_of(name) != "mailer":
            super().wait_for(name)
            return
        deadline = time.monotonic() + START_TIMEOUT_S
        while "[queues]" not in self._log(name).read_text():
            self.check()
            if time.monotonic() > deadline:
                raise ShopError(f"{name} did not start; see {self._log(name)}")
            time.sleep(0.2)

    def send_signal(self, name: str, signal_number: int) -> None:
        """Send a signal to a process and its workers."""
        os.killpg(self._processes[name].pid, signal_number)

    def kill(self, name: str) -> None:
        if name == "postgres":
            # Its backends have their own process groups; SIGQUIT aborts them all.
            self.stop(name, signal.SIGQUIT)
        else:
            self.send_signal(name, signal.SIGKILL)
            self._processes.pop(name).wait()

    def revive(self, name: str) -> None:
        self.launch(name, self.versions.get(service_of(name), ""))
        if name == "postgres":
            self.wait_for_postgres()
        else:
            self.wait_for(name)

    def redis(self, *command: str, name: str = "redis") -> str:
        address = ("-h", HOST, "-p", str(self.ports[name]))
        return run("redis-cli", *address, *command, cwd=self._data_dir).strip()

    def queue_length(self) -> int:
        return int(self.redis("LLEN", "celery", name=self.broker))

    def _environment_of(self, name: str, version: str) -> dict[str, str]:
        environment = super()._environment_of(name, version)
        environment["OTEL_RESOURCE_ATTRIBUTES"] += f",service.instance.id={name}"
        return environment | {
            "OTEL_METRICS_EXPORTER": "otlp" if self.exports_metrics else "none",
            "OTEL_METRIC_EXPORT_INTERVAL": str(METRIC_INTERVAL_MS),
            "SETTINGS_DIR": str(self._settings_dir(name)),
        }

    def _settings_dir(self, name: str) -> Path:
        return self._data_dir / "settings" / name

    def _urls(self, service: str) -> str:
        ports = (self.ports[name] for name in self.active[service])
        return " ".join(f"http://{HOST}:{port}" for port in ports)


def _pass_on_nice(process: subprocess.Popen) -> None:
    """Give a process and its children our priority, for as long as it runs.

    Linux may schedule each session as a group, which does not inherit `nice`. Every
    PostgreSQL backend starts a session.
    """
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    done = set()
    while process.returncode is None:
        with suppress(OSError):
            for pid in {str(process.pid), *children.read_text().split()} - done:
                Path("/proc", pid, "autogroup").write_text(str(os.nice(0)))
                done.add(pid)
        time.sleep(1)
