"""The laboratory's shop with two workers, and a broker that is not also the cache."""

from pathlib import Path

from cluster import Cluster
from services import HOST, free_ports


class QueueCluster(Cluster):
    """A `Cluster` whose workers keep a ledger of their jobs."""

    replicas = Cluster.replicas | {"mailer": 2}
    broker = "broker"
    exports_metrics = True

    def __init__(
        self, build_dir: Path, data_dir: Path, endpoint: str, log_dir: Path
    ) -> None:
        super().__init__(build_dir, data_dir, endpoint, log_dir)
        self.ports |= free_ports([self.broker])
        self.active[self.broker] = [self.broker]
        self._ledger = data_dir / "ledger"
        self._ledger.touch()
        self._environment |= {
            "BROKER_URL": f"redis://{HOST}:{self.ports[self.broker]}/0",
            "LEDGER_FILE": str(self._ledger),
        }

    def start(self) -> None:
        self.launch(self.broker)
        self.wait_for(self.broker)
        super().start()

    def instance_id(self, name: str) -> str:
        """Return the `service.instance.id` of the process that runs a worker's jobs."""
        return (self._settings_dir(name) / "instance_id").read_text()

    def unfinished_jobs(self, start_s: float, end_s: float) -> int:
        return count_unfinished(self._ledger.read_text(), start_s, end_s)


def count_unfinished(ledger: str, start_s: float, end_s: float) -> int:
    """Count the jobs that had an attempt in a period, and have never succeeded."""
    started, succeeded = set(), set()
    for time_s, job_id, event in map(str.split, ledger.splitlines()):
        if event == "succeeded":
            succeeded.add(job_id)
        elif start_s <= float(time_s) <= end_s:
            started.add(job_id)
    return len(started - succeeded)
