"""CPU time of a whole job, cold and warm, against native runs of the same program.

    python -m benchmarks.network.job_against_native MODULE INPUT_DIR --native COMMAND [-- OPTION...]

MODULE is a module or a Python script, and each OPTION is passed to ``zerostate task map``.
COMMAND runs once per input, which is its standard input, and must produce the same output.

A job's CPU time is that of the command, the requester, one executor and its workers, with
payment and span export. The cold job includes the transfer and compilation of the module,
and the preparation of a script's dependencies unless they are cached. "Module" is the CPU
time in the receipts. Each job is compared with native runs that directly precede it.
"""

import argparse
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from http.server import ThreadingHTTPServer
from pathlib import Path

from benchmarks.network.job import ZEROSTATE, Peer, Sink, children_cpu_s
from zerostate.evidence.receipt import open_receipt


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("module", type=Path)
    parser.add_argument("inputs", type=Path)
    parser.add_argument("--native", type=shlex.split, required=True)
    parser.add_argument("map_options", nargs="*")
    options = parser.parse_intermixed_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        sink = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Sink))
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        common = {"otlp_endpoint": f"http://127.0.0.1:{sink.server_port}"}
        executor = stack.enter_context(
            Peer(directory / "executor", capabilities=["wasm"], **common)
        )
        requester = stack.enter_context(
            Peer(directory / "requester", bootstrap=[executor.address()], **common)
        )
        requester.address()
        for name in ("cold", "warm"):
            compare(options, directory / name, requester, executor)


def compare(
    options: argparse.Namespace, outputs: Path, requester: Peer, executor: Peer
) -> None:
    def cpu_s() -> float:
        requester.flush()
        executor.flush()
        return children_cpu_s() + requester.cpu_s() + executor.cpu_s()

    before_s = children_cpu_s()
    expected = {
        path.name: subprocess.check_output(options.native, input=path.read_bytes())
        for path in options.inputs.iterdir()
    }
    native_s = children_cpu_s() - before_s

    command = [ZEROSTATE, "task", "map", options.module, options.inputs, "--json"]
    command += ["--output-dir", outputs, "--node", requester.data_dir]
    before_s, started_ns = cpu_s(), time.time_ns()
    job = subprocess.run(
        [*command, *options.map_options], capture_output=True, check=False
    )
    if job.returncode:
        sys.exit((job.stdout + job.stderr).decode())
    elapsed_s, job_s = (time.time_ns() - started_ns) / 1e9, cpu_s() - before_s
    for name, output in expected.items():
        if (outputs / name).read_bytes() != output:
            sys.exit(f"the output for {name} differs from that of the native command")

    paths = (requester.data_dir / "tasks").glob("task-*/receipt")
    receipts = (open_receipt(path.read_bytes()) for path in paths)
    module_s = (
        sum(r.cpu_time_ns for r in receipts if r.started_unix_ns > started_ns) / 1e9
    )
    print(
        f"{options.module.name}, {len(expected)} inputs, {outputs.name}:"
        f" native {native_s:.1f} s, job {job_s:.1f} s ({job_s / native_s:.2f}x),"
        f" module {module_s:.1f} s ({module_s / native_s:.2f}x), elapsed {elapsed_s:.1f} s"
    )


if __name__ == "__main__":
    main()
