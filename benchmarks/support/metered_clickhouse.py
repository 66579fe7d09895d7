"""The ClickHouse server of the tests (chdb), with a meter for the CPU time of its queries.

Inserts are left out, and so is the aggregation of rollups, which runs on a timer of its own.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Lock
from typing import NamedTuple

from benchmarks.support.servers import free_ports

_CHECKOUT = Path(__file__).parents[2]
_METER_FILE = "query_cpu_s.txt"


class Engine(NamedTuple):
    pid: int
    url: str
    directory: Path

    def query_cpu_s(self) -> float:
        """Return the CPU time of all queries so far."""
        return sum(map(float, (self.directory / _METER_FILE).read_text().split()))


@contextmanager
def running_engine(
    launcher: Sequence[str] = (), *, is_metered: bool = True
) -> Iterator[Engine]:
    """Run the server, through a `launcher` such as taskset. A meter serialises its statements."""
    serve = "from kit.clickhouse.server import main; main()"
    program = [sys.executable, *(["-m", __name__] if is_metered else ["-c", serve])]
    [port] = free_ports(1)
    paths = os.pathsep.join(map(str, (_CHECKOUT, _CHECKOUT / "tests")))
    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen(
            [*launcher, *program, directory, str(port), "user", "password"],
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": paths},
        ) as process,
    ):
        try:
            process.stdout.readline()
            url = f"clickhouse://user:password@127.0.0.1:{port}/default"
            yield Engine(process.pid, url, Path(directory))
        finally:
            process.kill()


def main() -> None:
    from kit.clickhouse import server  # only on the child's path

    run, lock = server._Handler._run, Lock()  # noqa: SLF001  # the server has no hook

    def run_metered(handler: object, query: bytes, parameters: dict[str, str]) -> bytes:
        # One at a time, because the engine's threads serve all statements.
        with lock:
            before_s = time.process_time()
            result = run(handler, query, parameters)
            if not query.lstrip().startswith(b"INSERT"):
                with Path(sys.argv[1], _METER_FILE).open("a") as meter:
                    print(time.process_time() - before_s, file=meter)
            return result

    server._Handler._run = run_metered  # noqa: SLF001  # as above
    server.main()


if __name__ == "__main__":
    main()
