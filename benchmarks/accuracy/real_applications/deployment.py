"""A running, traced application and its releases."""

import os
import shlex
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from string import Template

from benchmarks.accuracy.real_applications.application import (
    HOST,
    OTLP_PORT,
    Application,
    Edit,
    Route,
)
from benchmarks.accuracy.real_applications.infrastructure import Cache, Database, Proxy
from benchmarks.accuracy.real_applications.processes import Process
from benchmarks.accuracy.real_applications.traffic import Result, repeating, send

FIRST_PORT = 9000
RESTART_INTERVAL_S = 15
DRAIN_S = 3
"""The time for the proxy to switch to a release, and for earlier requests to end."""

TELEMETRY_VARIABLES = {
    "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{HOST}:{OTLP_PORT}",
    "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
    "OTEL_METRIC_EXPORT_INTERVAL": "15000",
    "OTEL_METRIC_EXPORT_TIMEOUT": "10000",
    # The default list includes detectors that query cloud metadata services.
    "OTEL_NODE_RESOURCE_DETECTORS": "env,host,os,process,serviceinstance",
    # A stack receives these reports by default, but our receiver is not a stack.
    "ZEROSTATE_RUNNING_SPANS": "true",
}


class Deployment:
    """The processes of one recording, which stop when `cleanup` closes."""

    def __init__(
        self,
        application: Application,
        cleanup: ExitStack,
        *,
        build_dir: Path,
        run_dir: Path,
        log_dir: Path,
    ) -> None:
        tools_dir = build_dir / "tools/bin"
        self.application = application
        self.database = Database(run_dir / "postgres", log_dir)
        self.cache = Cache(tools_dir, log_dir)
        self.replicas: list[Process] = []
        self.worker: Process | None = None
        self._scheduler: Process | None = None
        self._proxy = Proxy(
            run_dir / "proxy", tools_dir, log_dir, application.sampling_rate
        )
        self._cleanup = cleanup
        self._installation_dir = build_dir / application.name
        self.site_dir = run_dir / "site"
        self._log_dir = log_dir
        self._releases = 0

    @property
    def version(self) -> str:
        return f"1.{self._releases}.0"

    def start(self) -> None:
        for server in (self.database, self.cache, self._proxy):
            self._cleanup.callback(server.stop)
            server.start()
        self.database.create()
        self._write_site(None)
        for command in self.application.setup_commands:
            subprocess.run(
                shlex.split(self._expand(command)),
                cwd=self.site_dir,
                env=self._variables(),
                check=True,
            )
        self.release()
        if command := self.application.scheduler_command:
            self._scheduler = self._start(f"{self.application.name}-scheduler", command)
        if self.application.populate:
            self.application.populate(self._require)
        self.database.execute("ANALYZE")
        supervisor = repeating(self._restart_crashed, lambda: RESTART_INTERVAL_S)
        self._cleanup.enter_context(supervisor)

    def release(self, edit: Edit | None = None) -> None:
        """Deploy the original site, or an edited one, as a new version without downtime."""
        application = self.application
        self._releases += 1
        self._write_site(edit)
        first_port = FIRST_PORT + self._releases * application.replicas
        ports = range(first_port, first_port + application.replicas)
        previous = self.replicas
        self.replicas = [
            self._start(application.name, application.web_command, port)
            for port in ports
        ]
        self._proxy.route_to(application.name, ports)
        time.sleep(DRAIN_S)
        for process in previous:
            process.stop()
        if self.worker:
            if not application.releases_restart_worker:
                return
            self.worker.stop()
        if command := application.worker_command:
            self.worker = self._start(application.worker_name, command)

    def queue_age_s(self) -> float:
        """Return the age of the oldest waiting job, or 0 if the database is down."""
        try:
            return float(self.database.execute(self.application.queue_age_query))
        except subprocess.CalledProcessError:
            return 0

    def job_results(self, start_s: float, end_s: float) -> list[Result]:
        """Return the application's own account of the jobs created in a period."""
        if not self.application.jobs_query:
            return []
        rows = self.database.execute(self.application.jobs_query).splitlines()
        jobs = [
            Result("job", float(created_s), float(duration_s), is_failed == "t")
            for created_s, duration_s, is_failed in (row.split("|") for row in rows)
        ]
        return [job for job in jobs if start_s <= job.start_s <= end_s]

    def _restart_crashed(self) -> None:
        for process in filter(None, [*self.replicas, self.worker, self._scheduler]):
            process.restart_if_crashed()

    def _write_site(self, edit: Edit | None) -> None:
        source_dir = self.application.source_dir / "site"
        shutil.copytree(source_dir, self.site_dir, dirs_exist_ok=True)
        if edit:
            path = self.site_dir / edit.file
            path.write_text(path.read_text().replace(edit.old, edit.new))

    def _start(self, service: str, command: str, port: int = 0) -> Process:
        arguments = shlex.split(self._expand(command, port))
        if tracer := self.application.tracer_command:
            arguments = [*shlex.split(tracer), *arguments]
        elif self.application.is_python:
            zerostate = Path(sys.executable).with_name("zerostate")
            arguments = [zerostate, "run", "--no-root-span", *arguments]
        resource = {
            "OTEL_SERVICE_NAME": service,
            "OTEL_RESOURCE_ATTRIBUTES": f"service.version={self.version}",
            "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
            "OTEL_TRACES_SAMPLER_ARG": str(self.application.sampling_rate),
        }
        health = Route(0, self.application.health_path)
        process = Process(
            arguments,
            self._log_dir / f"{service}.log",
            is_ready=lambda: not port or send(health, {}, port) == health.status,
            cwd=self.site_dir,
            env=self._variables(port) | TELEMETRY_VARIABLES | resource,
        )
        self._cleanup.callback(process.stop)
        process.start()
        return process

    def _variables(self, port: int = 0) -> dict[str, str]:
        variables = {
            "PATH": f"{self._installation_dir}/bin:{os.environ['PATH']}",
            "VIRTUAL_ENV": str(self._installation_dir),
            "HOME": str(self.site_dir),
        }
        for name, value in self.application.variables.items():
            variables[name] = self._expand(value, port)
        return variables

    def _expand(self, text: str, port: int = 0) -> str:
        return Template(text).substitute(port=port, installation=self._installation_dir)

    def _require(self, route: Route) -> None:
        status = send(route, self.application.headers)
        if status != route.status:
            raise SystemExit(
                f"{route.name} responded with {status} instead of {route.status}."
                f" See the logs in {self._log_dir}."
            )
