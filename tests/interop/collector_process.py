"""An OpenTelemetry Collector subprocess, and a reader for ``otelcol_*`` metrics."""

import re
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Self

import httpx
import pytest
import yaml

START_TIMEOUT_S: Final = 30
END_TIMEOUT_S: Final = 30
"""Allows the Collector to flush its in-memory queues on shutdown."""

RESPONSE_TIMEOUT_S: Final = 60
"""Generous, for loaded machines."""

_READY: Final = b"Everything is ready"
_METRIC: Final = re.compile(r"(otelcol_\w+?)(?:_total)?\{(.*)\} (\S+)")
_LABEL: Final = re.compile(r'(\w+)="([^"]*)"')


class CollectorProcess:
    """Context manager that runs a Collector, which can be killed and restarted inside it.

    Args:
        program: The Collector binary.
        settings: Its configuration, without the telemetry section.
        port: A free port for its internal metrics.
        directory: Directory for its configuration file and log.
    """

    def __init__(
        self, program: Path, settings: Mapping[str, Any], port: int, directory: Path
    ) -> None:
        self._program = program
        self._metrics = f"http://127.0.0.1:{port}/metrics"
        exporter = {"prometheus": {"host": "127.0.0.1", "port": port}}
        telemetry = {"metrics": {"readers": [{"pull": {"exporter": exporter}}]}}
        service = {**settings["service"], "telemetry": telemetry}
        self._file = directory / "collector.yaml"
        self._file.write_text(yaml.safe_dump({**settings, "service": service}))
        self.log = directory / "collector.log"
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self.kill()

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def start(self) -> None:
        """Start the Collector and wait until it is ready."""
        with self.log.open("ab") as log:
            offset_bytes = log.tell()
            self._process = subprocess.Popen(
                [self._program, "--config", self._file], stdout=log, stderr=log
            )
        deadline = time.monotonic() + START_TIMEOUT_S
        # The metrics endpoint already responds while the components are starting.
        while time.monotonic() < deadline and self._process.poll() is None:
            if _READY in self.log.read_bytes()[offset_bytes:]:
                return
            time.sleep(0.05)  # polls another process
        pytest.fail(f"the Collector did not start:\n{self.log.read_text()[-2000:]}")

    def end(self) -> None:
        """Shut down gracefully with SIGTERM."""
        assert self._process is not None
        self._process.terminate()
        assert self._process.wait(END_TIMEOUT_S) == 0, self.log.read_text()[-2000:]

    def kill(self) -> None:
        assert self._process is not None
        self._process.kill()
        self._process.wait(END_TIMEOUT_S)

    def counts(self) -> "Counts":
        """Scrape the Collector's internal metrics."""
        return Counts(self._metrics)


class Counts:
    """A snapshot of the ``otelcol_*`` metrics of a Collector or a stack."""

    def __init__(self, address: str) -> None:
        self._rows = [
            (name, dict(_LABEL.findall(labels)), float(value))
            for name, labels, value in _METRIC.findall(_metrics_at(address))
        ]

    @property
    def names(self) -> set[str]:
        """The names of all metrics with labels."""
        return {name for name, _, _ in self._rows}

    def of(self, name: str, **labels: str) -> int:
        """Return the sum of the series of a metric that have these labels."""
        return round(
            sum(
                value
                for metric, series_labels, value in self._rows
                if metric == f"otelcol_{name}"
                and labels.items() <= series_labels.items()
            )
        )


def _metrics_at(address: str) -> str:
    """Scrape metrics, retrying when the Collector's 5 s read timeout closes the connection."""
    deadline = time.monotonic() + RESPONSE_TIMEOUT_S
    while True:
        try:
            response = httpx.get(address, trust_env=False, timeout=RESPONSE_TIMEOUT_S)
        except httpx.RemoteProtocolError:  # the server timed out under load
            if time.monotonic() > deadline:
                raise
        else:
            response.raise_for_status()
            return response.text
