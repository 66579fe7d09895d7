"""A requester and executors in separate processes, for tests of jobs."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.export.receiver import Receiver
from kit.node.task_world import TASKS
from kit.processes.nodes import RUN, ready_line, running, zerostate
from zerostate.cli import entry_point
from zerostate.cli.node.client import call_node
from zerostate.cli.output import run_async

WORD_COUNT = TASKS / "word_count.wasm"

WORKERS = {"bob": 1, "carol": 2}


class JobNetwork:
    """The requester "alice", who dials the executors "bob" and "carol".

    `settings` apply to every peer.
    """

    def __init__(self, directory, stack, settings):
        self._settings = settings
        self.directory = directory
        self.node = directory / "alice"
        self.processes = {}
        self._stack = stack
        self._receiver = stack.enter_context(Receiver())
        for name, workers in WORKERS.items():
            self._launch(name, capabilities=["wasm"], workers=workers)
        self.executors = {name: ready_line(p) for name, p in self.processes.items()}
        self.start_requester()

    def _launch(self, name, main=entry_point, **settings):
        config = {
            "service_name": name,
            "data_dir": name,
            "otlp_endpoint": f"http://127.0.0.1:{self._receiver.port}",
        }
        config |= self._settings | settings
        (self.directory / f"{name}.json").write_text(json.dumps(config))
        process = running(*RUN, f"{name}.json", "--json", cwd=self.directory, main=main)
        self.processes[name] = self._stack.enter_context(process)

    def start_requester(self, main=entry_point):
        alive = [name for name in self.executors if self.processes[name].poll() is None]
        self._launch(
            "alice", main, bootstrap=[self.executors[n]["addresses"][0] for n in alive]
        )
        ready_line(self.processes["alice"])
        for name in alive:
            self.call("alice", "connect", address=self.executors[name]["addresses"][0])

    def restart(self, name, main=entry_point):
        """Start a peer again. An executor keeps its address, which alice redials."""
        if name == "alice":
            self.start_requester(main)
            return
        listen = [self.executors[name]["addresses"][0].partition("/p2p/")[0]]
        self._launch(
            name, main, capabilities=["wasm"], workers=WORKERS[name], listen=listen
        )
        ready_line(self.processes[name])

    def call(self, name, method, **params):
        call = call_node(self.directory / name, method, params, timeout_s=30)
        # In a browser test, this thread already has an event loop.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(run_async, call, as_json=False).result()

    def channels(self, name="alice"):
        return self.call(name, "channel_list")["channels"]

    def paid(self):
        return sum(channel["paid"] for channel in self.channels())

    def exported(self):
        """Return the OTLP requests of all peers."""
        for name in self.processes:
            if self.processes[name].poll() is None:
                self.call(name, "flush")
        return [request.payload for request in self._receiver.requests]

    def spans(self, trace_id):
        """Return the trace's spans, once each."""
        exports = map(ExportTraceServiceRequest.FromString, self.exported())
        spans = {
            span.span_id: span
            for export in exports
            for resource in export.resource_spans
            for scope in resource.scope_spans
            for span in scope.spans
            if span.trace_id.hex() == trace_id
        }
        return list(spans.values())

    def map_command(self, directory, *words, module=WORD_COUNT):
        paths = (module, directory / "in", "--output-dir", directory / "out")
        return *("task", "map", *paths), "--node", self.node, "--json", *words

    def map(self, directory, *words, **options):
        """Run the job in `directory`; return the exit code and the summary."""
        command = self.map_command(directory, *words, **options)
        code, output, _ = zerostate(*command, cwd=directory)
        return code, json.loads(output)


@contextmanager
def open_job_network(directory, **settings):
    with ExitStack() as stack:
        yield JobNetwork(directory, stack, settings)


def write_inputs(directory, count):
    """Write inputs for `WORD_COUNT`; return the expected outputs by name."""
    (directory / "in").mkdir()
    for n in range(1, count + 1):
        (directory / "in" / f"{n:03}.txt").write_text("word\n" * n)
    return {f"{n:03}.txt": f"{n} {n} {5 * n}\n" for n in range(1, count + 1)}


def outputs(directory):
    return {path.name: path.read_text() for path in (directory / "out").glob("[!.]*")}


def attribute(span, key):
    value = next((a.value for a in span.attributes if a.key == key), None)
    return None if value is None else getattr(value, value.WhichOneof("value"))
