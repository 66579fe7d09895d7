"""The laboratory's shop with the telemetry and features that faults with a reason need."""

import os
import shutil
from pathlib import Path

from cluster import Cluster
from install import SOURCE_DIR, ShopError
from repository import Repository
from services import service_of

ORDERS_SETTINGS = {
    "personalization": 1,
    "pool_timeout_ms": 5000,
    # A harmless flag, which no incident should name.
    "gift-hint_percent": 50,
}


def find_zerostate() -> str:
    """Return the `zerostate` command of this checkout, or else that on PATH."""
    directories = (str(SOURCE_DIR.parents[1] / ".venv/bin"), os.environ["PATH"])
    command = shutil.which("zerostate", path=os.pathsep.join(directories))
    if not command or not shutil.which("git"):
        raise ShopError(
            "--reasons needs zerostate and git on PATH; run 'make setup' and install Git"
        )
    return command


class ReasonCluster(Cluster):
    """A `Cluster` that exports metrics, and runs orders from Git under `zerostate run`."""

    exports_metrics = True

    def __init__(
        self, build_dir: Path, data_dir: Path, endpoint: str, log_dir: Path
    ) -> None:
        super().__init__(build_dir, data_dir, endpoint, log_dir)
        self.repository = Repository(data_dir / "releases")
        self._zerostate = find_zerostate()

    def launch(self, name: str, version: str = "") -> None:
        if service_of(name) == "orders":
            self.configure([name], **ORDERS_SETTINGS)
        super().launch(name, version)

    def _instrumented(self, program: str, arguments: str) -> list[str | Path]:
        if program != "uvicorn":
            return super()._instrumented(program, arguments)
        return [self._zerostate, "run", self._venv(program), *arguments.split()]

    def _working_dir(self, name: str, version: str) -> Path:
        if service_of(name) == "orders":
            return self.repository.checkout(version)
        return super()._working_dir(name, version)

    def _environment_of(self, name: str, version: str) -> dict[str, str]:
        environment = super()._environment_of(name, version)
        if service_of(name) != "orders":
            return environment
        # Without a version, `zerostate run` uses the revision.
        attributes = environment["OTEL_RESOURCE_ATTRIBUTES"].removeprefix(
            f"service.version={version},"
        )
        return environment | {
            "OTEL_RESOURCE_ATTRIBUTES": attributes,
            "PYTHONPATH": str(self.repository.checkout(version)),
            "VIRTUAL_ENV": str(self._build_dir / "venv"),
            # The default URL may belong to an unrelated stack.
            "ZEROSTATE_URL": environment["OTEL_EXPORTER_OTLP_ENDPOINT"],
            # A replay cannot reproduce heartbeats, which are timed by their arrival.
            "ZEROSTATE_RUNNING_SPANS": "false",
        }
