"""The commands that a running demo suggests, and its report of a stopped executor."""

import shlex
import shutil
import sys
from importlib import resources
from pathlib import Path
from typing import Final

from zerostate.cli.demo.incident import wait_for_incident
from zerostate.cli.demo.inputs import SAMPLE_TEXT
from zerostate.cli.demo.network import Network
from zerostate.cli.progress import Progress
from zerostate.errors import OutputError, ZeroStateError

INPUT_COUNTS: Final = {"texts": 20, "more-texts": 100}
"""The inputs of each job. The second job must still be running when the executor is killed."""

_MODULE: Final = "word_count.wasm"


def prepare_commands(run_dir: Path, node_dir: Path, executor_pid: int) -> str:
    """Write sample files to `run_dir`, and return shell commands that use them.

    Raises:
        OutputError: The files cannot be written.
    """
    try:
        _write_samples(run_dir)
    except OSError as exc:
        raise OutputError(f"{run_dir}: cannot write sample files: {exc}") from exc
    command = _command()
    # The kill waits for an output, because any fixed delay misses the job on some machine.
    return f"""
To use this network, paste into another terminal:
  cd {shlex.quote(str(run_dir))} && export ZEROSTATE_NODE={shlex.quote(str(node_dir))}

Submit your own task (any WebAssembly module or Python script, and any input):
  {command} task submit {_MODULE} --input texts/001

Run a job on both executors:
  {command} task map {_MODULE} texts --output-dir counts

Kill an executor during a job, to see the failover and its incident:
  (until [ -e more-counts/030 ]; do sleep 0.1; done; kill -9 {executor_pid}) &
  {command} task map {_MODULE} more-texts --output-dir more-counts"""


async def announce_incident(network: Network, progress: Progress) -> None:
    """Wait until the executor exits, and print its incident if it has crashed."""
    name = network.executor.role.service
    if await network.executor.process.wait() == 0:
        progress.step(f"{name} has shut down in good order, which is not an incident")
        return
    progress.step(f"{name} has crashed; an incident opens once tasks have missed it")
    try:
        incident = await wait_for_incident(network)
    except ZeroStateError as exc:
        progress.step(f"cannot query the incidents: {exc}")
        return
    progress.step(f"incident: {incident['summary']}")
    progress.line(f"View it at {network.ui}/incidents/{incident['id']}")


def _write_samples(run_dir: Path) -> None:
    shipped = resources.files("zerostate") / "execution" / "tasks" / _MODULE
    (run_dir / _MODULE).write_bytes(shipped.read_bytes())
    for name, count in INPUT_COUNTS.items():
        (run_dir / name).mkdir()
        for number in range(1, count + 1):
            path = run_dir / name / f"{number:03}"
            path.write_text(SAMPLE_TEXT * number, encoding="utf-8")


def _command() -> str:
    """Return the path of ``zerostate``: a new terminal has no active virtual environment."""
    beside_python = shutil.which("zerostate", path=Path(sys.executable).parent)
    return shlex.quote(beside_python or "zerostate")
