"""CPU time of a job after an edit of its script, and the executor's memory.

    python -m benchmarks.network.script_edit [INPUTS]

The job highlights INPUTS (default 20) of our source files with Pygments, on the interpreter
of ``zerostate task python``. Each edit adds a standard import, and is compared with the warm
job before it. CPU time is that of the command, the requester, one executor and its workers.
Memory is the proportional set size of the executor and its descendants.
"""

import re
import shutil
import sys
import tempfile
import threading
from contextlib import ExitStack
from http.server import ThreadingHTTPServer
from pathlib import Path
from subprocess import run

from benchmarks.network.job import ZEROSTATE, Peer, Sink, children_cpu_s

SOURCES = Path(__file__).parents[2] / "src" / "zerostate"
NEW_IMPORTS = ("csv", "statistics")
"""One module that every image has imported, and one that each task must import."""

SCRIPT = """
# /// script
# dependencies = ["pygments==2.21.0"]
# ///
import sys
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import PythonLexer
print(highlight(sys.stdin.read(), PythonLexer(), HtmlFormatter()))
"""


def memory_bytes(pid: int | str) -> int:
    process = Path(f"/proc/{pid}")
    (own_kib,) = re.findall(r"(?m)^Pss: +(\d+)", (process / "smaps_rollup").read_text())
    children = " ".join(path.read_text() for path in process.glob("task/*/children"))
    return int(own_kib) * 1024 + sum(map(memory_bytes, children.split()))


def job_cpu_s(directory: Path, source: str, requester: Peer, executor: Peer) -> float:
    def cpu_s() -> float:
        requester.flush()
        executor.flush()
        return children_cpu_s() + requester.cpu_s() + executor.cpu_s()

    (directory / "script.py").write_text(source)
    command = [ZEROSTATE, "task", "map", "script.py", "inputs", "--node", "requester"]
    command += ["--output-dir", tempfile.mkdtemp(dir=directory)]
    before_s = cpu_s()
    job = run(command, cwd=directory, capture_output=True, text=True, check=False)
    if job.returncode:
        sys.exit(job.stdout + job.stderr)
    return cpu_s() - before_s


def compare(directory: Path, requester: Peer, executor: Peer) -> None:
    # The comment keeps an earlier run's trial of the script out of the figures.
    source = f"# {directory}\n{SCRIPT}"
    print(f"executor at start: {memory_bytes(executor.pid) / 1e6:.0f} MB")
    print(f"cold job: {job_cpu_s(directory, source, requester, executor):.1f} s")
    print(f"executor after it: {memory_bytes(executor.pid) / 1e6:.0f} MB")
    for module in NEW_IMPORTS:
        warm_s = job_cpu_s(directory, source, requester, executor)
        source = f"import {module}\n{source}"
        edited_s = job_cpu_s(directory, source, requester, executor)
        print(
            f"warm job: {warm_s:.1f} s; after adding 'import {module}':"
            f" {edited_s:.1f} s ({edited_s / warm_s:.2f}x)"
        )


def main(input_count: int) -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (directory / "inputs").mkdir()
        sources = sorted(SOURCES.rglob("*.py"), key=lambda path: -path.stat().st_size)
        for number, path in enumerate(sources[:input_count]):
            shutil.copy(path, directory / "inputs" / f"{number}.txt")
        sink = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Sink))
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        common = {"otlp_endpoint": f"http://127.0.0.1:{sink.server_port}"}
        executor = stack.enter_context(
            Peer(
                directory / "executor",
                capabilities=["wasm"],
                compile_timeout_s=600,
                **common,
            )
        )
        requester = stack.enter_context(
            Peer(directory / "requester", bootstrap=[executor.address()], **common)
        )
        requester.address()
        compare(directory, requester, executor)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 20)
