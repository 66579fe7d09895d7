"""Peers, the Collector and a stack account for every span, whoever is killed meanwhile.

Peers send to the Collector, which sends to a stack; the stack stores spans and sends most of
them back to the Collector, and that to a receiver of ours.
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
LEFT_OUT = "guild.key_exchange"
"""The stack does not send spans of this name back."""

SETTLE_S = 600.0
"""Longest until all that waits somewhere has arrived, on a busy machine."""

INSECURE = {"tls": {"insecure": True}}
PATIENT = {
    "retry_on_failure": {
        "initial_interval": "500ms",
        "max_interval": "2s",
        "max_elapsed_time": "0s",
    },
    # No answer may be too late: the books of both sides would differ by what comes again.
    "timeout": "60s",
}


Found = TypeVar("Found")


class Server(Protocol):
    """The Collector or the stack."""

    @property
    def pid(self) -> int: ...
    def start(self) -> None: ...
    def end(self) -> None: ...
    def kill(self) -> None: ...
    def counts(self) -> Counts: ...


class RestartedStack:
    """A stack that keeps its ports and its data."""

    def __init__(self, directory: Path, settings: Mapping[str, Any], ports: list[int]):
        file = directory / "stack.yaml"
        file.write_text(yaml.safe_dump(dict(settings)))
        names = ("--otlp-grpc", "--otlp-http", "--ui")
        places = [str(one) for pair in zip(names, ports, strict=True) for one in pair]
        self._arguments = (directory / "traces", *places, "--config", str(file))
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
def without_room(server: Server) -> Iterator[None]:
    """Let the kernel refuse all that a process writes, in the block and until it says so."""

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
    with without_room(server):
        pass


def restart(server: Server) -> None:
    server.end()
    server.start()


def restart_killed(server: Server) -> None:
    server.kill()
    server.start()


@contextmanager
def working(network: ProcessNetwork) -> Iterator[Counter[str]]:
    """Have tasks run all the time inside the block; give how they ended."""
    is_over, outcomes = Event(), Counter[str]()

    def submit(number: int) -> None:
        while not is_over.is_set():
            result = network.submit(network.peers[number], members=4)
            outcomes[result.error_code or "done"] += 1

    with ThreadPoolExecutor(REQUESTERS) as submitting:
        tasks = [submitting.submit(submit, number) for number in range(REQUESTERS)]
        try:
            yield outcomes
        finally:
            is_over.set()
    for task in tasks:
        task.result()


def exported(network: ProcessNetwork) -> int | None:
    """Return how many spans all peers have sent; None while any waits to be sent."""
    count = 0
    for peer in network.peers:
        books = peer.health()["telemetry"]
        [sent] = books["destinations"].values()
        assert sent["dropped"] == {}
        if sent["exported"] != books["ended"]:
            return None
        count += sent["exported"]
    return count


def settled(find: Callable[[], Found | None], what: str) -> Found:
    """Return what `find` finds, once it finds something."""
    found: list[Found] = []

    def is_found() -> bool:
        found.extend(one for one in [find()] if one)
        return bool(found)

    wait_until(is_found, what, timeout_s=SETTLE_S)
    return found[0]


def test_every_span_is_accounted_for_on_both_sides(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    program = collector_program()
    monkeypatch.setenv("ZEROSTATE_SPOOL_DIR", str(tmp_path / "spool"))
    # As for `PATIENT`, in milliseconds.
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
        plans = [PeerPlan(one.name, one.capabilities, sending) for one in PLANS]
        stack.start()
        try:
            with collector, ExitStack() as peers:
                # With a full disk, the Collector drops what waits in its queue: it cannot
                # note that it begins to send it. Nothing waits before there are peers.
                with without_room(collector):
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
            "otlp_grpc": {"endpoint": stack, **INSECURE, **PATIENT, **queue},
            "otlp_http": {"traces_endpoint": end.url, **PATIENT, **queue},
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
        "processors": {"filter": {"trace_conditions": [f'name == "{LEFT_OUT}"']}},
        "exporters": {
            "zerostate": None,
            "otlp_grpc": {
                "endpoint": back,
                **INSECURE,
                **PATIENT,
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
    """Disturb everybody under load, and find each span where it belongs, by its id."""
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
                "work goes on",
                timeout_s=SETTLE_S,
            )
    sys.stdout.write(f"{dict(outcomes)}\n")

    def stored() -> StoredTraces | None:
        """Return what is stored if it is all that the peers have ever sent."""
        sent, found = exported(network), StoredTraces.read(stack.process)
        sys.stdout.write(f"{sent} spans sent, {len(found.spans)} stored\n")
        return found if sent == len(found.spans) == exported(network) else None

    found = settled(stored, "all are stored")
    wanted = {one.span_id for one in found.spans if one.name != LEFT_OUT}

    def came_back() -> set[str]:
        bodies = [one.payload for one in end.requests]
        return {one.span_id.hex() for body in bodies for *_, one in spans_of(body)}

    settled(lambda: wanted <= came_back(), "all came back")
    assert came_back() == wanted
    sys.stdout.write(f"{len(found.spans)} spans stored, {len(wanted)} sent back\n")


def compare_counts(
    network: ProcessNetwork, collector: CollectorProcess, stack: RestartedStack
) -> None:
    """Compare what everybody counts of further tasks, which nothing disturbs."""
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

    before, sent_before, left_out_before = counts(), exported(network), sampled_out()
    with working(network) as outcomes:
        wait_until(lambda: outcomes.total() >= 10, "ten tasks", timeout_s=SETTLE_S)

    def as_expected() -> bool:
        sent = exported(network)
        if sent is None or sent_before is None:
            return False
        left_out = sampled_out() - left_out_before
        wanted = [sent - sent_before] * len(steps) + [
            sent - sent_before - left_out
        ] * len(returning)
        told = [now - then for now, then in zip(counts(), before, strict=True)]
        sys.stdout.write(f"{told} {wanted}\n")
        return told == wanted and left_out > 0

    settled(as_expected, "everybody counts the same")
    books = stack.process.get("/api/zs/ledger")
    assert books["balanced"]
    assert books["queuedSpans"] == 0
