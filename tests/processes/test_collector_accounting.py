"""End-to-end span accounting across peers, the Collector and a stack, despite crashes.

Peers export to the Collector, which exports to a stack. The stack stores the spans and
forwards most of them back through the Collector to a test receiver.
"""

import resource
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from random import Random
from threading import Event
from typing import Any, Protocol, TypeVar

import pytest
import yaml

from interop.collector_process import CollectorProcess, Counts
from interop.collector_program import collector_program
from kit.export.receiver import Receiver
from kit.processes.held_ports import held_ports
from kit.processes.stack import StackProcess
from kit.stack.pipelines import spans_of
from processes.network_of_processes import ProcessNetwork, network_of, wait_until
from processes.peer_process import PeerPlan
from processes.stored_traces import StoredTraces

pytestmark = [
    pytest.mark.collector,
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(1800),
]

REQUESTERS = 3
PLANS = (
    *(PeerPlan(f"requester-{number}") for number in range(1, REQUESTERS + 1)),
    *(PeerPlan(f"executor-{number}", ("wasm",)) for number in range(1, 7)),
    *(PeerPlan(f"witness-{number}", ("witness",)) for number in range(1, 4)),
)
FILTERED_SPAN = "guild.key_exchange"
"""The stack filters out spans with this name instead of forwarding them."""

SETTLE_S = 600.0
"""Timeout for all queues to drain on a busy host."""

INSECURE = {"tls": {"insecure": True}}
RETRY_FOREVER = {
    "retry_on_failure": {
        "initial_interval": "500ms",
        "max_interval": "2s",
        "max_elapsed_time": "0s",
    },
    # A timeout would cause a resend, and the two sides' counters would differ.
    "timeout": "60s",
}


T = TypeVar("T")


class Server(Protocol):
    """The Collector or the stack."""

    @property
    def pid(self) -> int: ...
    def start(self) -> None: ...
    def end(self) -> None: ...
    def kill(self) -> None: ...
    def counts(self) -> Counts: ...


class RestartedStack:
    """A stack that restarts with the same ports and data."""

    def __init__(self, directory: Path, settings: Mapping[str, Any], ports: list[int]):
        file = directory / "stack.yaml"
        file.write_text(yaml.safe_dump(dict(settings)))
        names = ("--otlp-grpc", "--otlp-http", "--ui")
        port_flags = [
            str(argument)
            for pair in zip(names, ports, strict=True)
            for argument in pair
        ]
        self._arguments = (directory / "traces", *port_flags, "--config", str(file))
        self.process: StackProcess

    @property
    def pid(self) -> int:
        return self.process.process.pid

    def start(self) -> None:
        self.process = StackProcess(*self._arguments).__enter__()

    def end(self) -> None:
        code, errors = self.process.end()
        self.kill()
        assert code == 0, errors

    def kill(self) -> None:
        self.process.__exit__()

    def counts(self) -> Counts:
        return Counts(self.process.ready["ui"] + "/metrics")


@contextmanager
def failing_writes(server: Server) -> Iterator[None]:
    """Fail all file writes of `server` during the block, and until it reports refused spans."""

    def refused() -> int:
        counts = server.counts()
        names = ("receiver_refused_spans", "receiver_failed_spans")
        return sum(map(counts.of, names))

    before = refused()
    limits = resource.prlimit(server.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        yield
        wait_until(lambda: refused() > before, "spans are refused", timeout_s=SETTLE_S)
    finally:
        resource.prlimit(server.pid, resource.RLIMIT_FSIZE, limits)


def full_disk(server: Server) -> None:
    with failing_writes(server):
        pass


def restart(server: Server) -> None:
    server.end()
    server.start()


def restart_killed(server: Server) -> None:
    server.kill()
    server.start()


@contextmanager
def working(network: ProcessNetwork) -> Iterator[Counter[str]]:
    """Submit tasks continuously during the block; yield the outcome counts."""
    stop, outcomes = Event(), Counter[str]()

    def submit(number: int) -> None:
        while not stop.is_set():
            result = network.submit(network.peers[number], members=4)
            outcomes[result.error_code or "done"] += 1

    with ThreadPoolExecutor(REQUESTERS) as submitting:
        tasks = [submitting.submit(submit, number) for number in range(REQUESTERS)]
        try:
            yield outcomes
        finally:
            stop.set()
    for task in tasks:
        task.result()


def exported(network: ProcessNetwork) -> int | None:
    """Return the total number of exported spans, or None while any are queued."""
    count = 0
    for peer in network.peers:
        ledger = peer.health()["telemetry"]
        [sent] = ledger["destinations"].values()
        assert sent["dropped"] == {}
        if sent["exported"] != ledger["ended"]:
            return None
        count += sent["exported"]
    return count


def settled(find: Callable[[], T | None], description: str) -> T:
    """Poll `find` until it returns a true value, and return that."""
    values: list[T] = []

    def has_value() -> bool:
        values.extend(value for value in [find()] if value)
        return bool(values)

    wait_until(has_value, description, timeout_s=SETTLE_S)
    return values[0]


def test_span_counts_match_across_collector_and_stack_failures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    program = collector_program()
    monkeypatch.setenv("ZEROSTATE_SPOOL_DIR", str(tmp_path / "spool"))
    # Same timeout as in `RETRY_FOREVER`, in milliseconds.
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "60000")
    with held_ports(6) as ports, Receiver() as end:
        entry, back, *of_stack = (f"127.0.0.1:{port}" for port in ports[:4])
        collector = CollectorProcess(
            program,
            collector_settings(entry, back, of_stack[0], end, tmp_path),
            ports[5],
            tmp_path,
        )
        stack = RestartedStack(tmp_path, stack_settings(back), ports[2:5])
        sending = {
            "otlp_endpoint": f"http://{entry}",
            "tracing": True,
            "ops_listen": "127.0.0.1:0",
            "background_sampling_rate": 0.0,
        }
        plans = [PeerPlan(plan.name, plan.capabilities, sending) for plan in PLANS]
        stack.start()
        try:
            with collector, ExitStack() as peers:
                # On a full disk, the Collector drops queued data because it cannot mark
                # it as in flight. So fill its disk now, while the queue is still empty.
                with failing_writes(collector):
                    network = peers.enter_context(
                        network_of(plans, tmp_path, with_stack=False)
                    )
                disturb_and_settle(network, collector, stack, end, Random(seed))
                compare_counts(network, collector, stack)
        finally:
            stack.kill()


def collector_settings(
    entry: str, back: str, stack: str, end: Receiver, directory: Path
) -> dict[str, Any]:
    queue = {"sending_queue": {"storage": "file_storage", "queue_size": 100_000}}
    return {
        "receivers": {
            "otlp": {"protocols": {"http": {"endpoint": entry}}},
            "otlp/back": {"protocols": {"grpc": {"endpoint": back}}},
        },
        "exporters": {
            "otlp_grpc": {"endpoint": stack, **INSECURE, **RETRY_FOREVER, **queue},
            "otlp_http": {"traces_endpoint": end.url, **RETRY_FOREVER, **queue},
        },
        "extensions": {
            "file_storage": {
                "directory": str(directory / "queue"),
                "create_directory": True,
            }
        },
        "service": {
            "extensions": ["file_storage"],
            "pipelines": {
                "traces": {"receivers": ["otlp"], "exporters": ["otlp_grpc"]},
                "traces/back": {"receivers": ["otlp/back"], "exporters": ["otlp_http"]},
            },
        },
    }


def stack_settings(back: str) -> dict[str, Any]:
    return {
        "receivers": {"otlp": None},
        "processors": {"filter": {"trace_conditions": [f'name == "{FILTERED_SPAN}"']}},
        "exporters": {
            "zerostate": None,
            "otlp_grpc": {
                "endpoint": back,
                **INSECURE,
                **RETRY_FOREVER,
                "sending_queue": {"queue_size": 100_000},
            },
        },
        "service": {
            "pipelines": {
                "traces": {"receivers": ["otlp"], "exporters": ["zerostate"]},
                "traces/back": {
                    "receivers": ["otlp"],
                    "processors": ["filter"],
                    "exporters": ["otlp_grpc"],
                },
            }
        },
    }


def disturb_and_settle(
    network: ProcessNetwork,
    collector: CollectorProcess,
    stack: RestartedStack,
    end: Receiver,
    random: Random,
) -> None:
    """Inject failures under load, then check by id that every span arrived."""
    disturbances = [
        *product((restart, restart_killed), (collector, stack)),
        (full_disk, stack),
    ]
    random.shuffle(disturbances)
    with working(network) as outcomes:
        for disturb, server in disturbances:
            sys.stdout.write(f"{disturb.__name__} {type(server).__name__}\n")
            before = outcomes.total()
            disturb(server)
            wait_until(
                lambda before=before: outcomes.total() >= before + 3,
                "further tasks",
                timeout_s=SETTLE_S,
            )
    sys.stdout.write(f"{dict(outcomes)}\n")

    def stored() -> StoredTraces | None:
        """Return the stored traces if they contain every span that the peers exported."""
        sent, traces = exported(network), StoredTraces.read(stack.process)
        sys.stdout.write(f"{sent} spans sent, {len(traces.spans)} stored\n")
        return traces if sent == len(traces.spans) == exported(network) else None

    traces = settled(stored, "all spans stored")
    wanted = {item.span_id for item in traces.spans if item.name != FILTERED_SPAN}

    def returned_ids() -> set[str]:
        bodies = [item.payload for item in end.requests]
        return {item.span_id.hex() for body in bodies for *_, item in spans_of(body)}

    settled(lambda: wanted <= returned_ids(), "all spans forwarded")
    assert returned_ids() == wanted
    sys.stdout.write(f"{len(traces.spans)} spans stored, {len(wanted)} sent back\n")


def compare_counts(
    network: ProcessNetwork, collector: CollectorProcess, stack: RestartedStack
) -> None:
    """Compare the counters of all components over further, undisturbed tasks."""
    steps: list[tuple[Server, str, dict[str, str]]] = [
        (collector, "receiver_accepted_spans", {"receiver": "otlp"}),
        (collector, "exporter_sent_spans", {"exporter": "otlp_grpc"}),
        (stack, "receiver_accepted_spans", {"receiver": "otlp"}),
        (stack, "exporter_sent_spans", {"exporter": "zerostate"}),
        (stack, "processor_incoming_items", {"processor": "filter"}),
    ]
    returning: list[tuple[Server, str, dict[str, str]]] = [
        (stack, "processor_outgoing_items", {"processor": "filter"}),
        (stack, "exporter_sent_spans", {"exporter": "otlp_grpc"}),
        (collector, "receiver_accepted_spans", {"receiver": "otlp/back"}),
        (collector, "exporter_sent_spans", {"exporter": "otlp_http"}),
    ]

    def counts() -> list[int]:
        return [
            server.counts().of(name, **labels)
            for server, name, labels in (*steps, *returning)
        ]

    def sampled_out() -> int:
        return stack.process.get("/api/zs/ledger")["pipelines"]["traces/back"][
            "sampledOutSpans"
        ].get("filter", 0)

    readings: list[tuple[list[int], int | None, int]] = []

    def is_quiet() -> bool:
        """Peers end some spans after their task, and one in flight would skew the baseline."""
        readings.append((counts(), exported(network), sampled_out()))
        return readings[-1][1] is not None and readings[-3:] == [readings[-1]] * 3

    settled(is_quiet, "unchanged counters")
    before, sent_before, filtered_before = readings[-1]
    with working(network) as outcomes:
        wait_until(lambda: outcomes.total() >= 10, "ten tasks", timeout_s=SETTLE_S)

    def as_expected() -> bool:
        sent = exported(network)
        if sent is None or sent_before is None:
            return False
        filtered = sampled_out() - filtered_before
        wanted = [sent - sent_before] * len(steps) + [
            sent - sent_before - filtered
        ] * len(returning)
        actual = [now - then for now, then in zip(counts(), before, strict=True)]
        sys.stdout.write(f"{actual} {wanted}\n")
        return actual == wanted and filtered > 0

    settled(as_expected, "matching counters")
    ledger = stack.process.get("/api/zs/ledger")
    assert ledger["balanced"]
    assert ledger["queuedSpans"] == 0
