"""Cost of signatures and of durable payments.

    python -m benchmarks.network.payment [ROUNDS]

The payer and the payee are separate processes, each with its store in the current directory
(``synchronous=FULL``). Every task has its own receipt, payment and trace, and up to 16
tasks
that wait for the same channel share one signed state. The scenarios in `COUNTS` vary the
number of channels, the concurrent tasks per channel, tracing and the transport (a
socket pair
or libp2p). In the streaming scenario, one cumulative state pays for up to 16 units of work.

Scenarios alternate, and figures are medians over rounds. "states/s" counts signed states.
CPU time per process is the better guide on a busy machine. Takes about two minutes.
"""

import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Self

from zerostate.evidence.binding import make_binding
from zerostate.evidence.channel import (
    ChannelTerms,
    SignedState,
    encode_state,
    encode_terms,
    state_digest,
    verify_cosigned,
    with_payee,
)
from zerostate.evidence.channel_update import ChannelUpdate
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthKey, recover
from zerostate.evidence.identity import Identity
from zerostate.ids import TaskId
from zerostate.units import Minor

ROUNDS = 5
CHANNELS = 64
TARGET_PER_S = 5_000
"""Target rate of the channel manager, with 64 channels and without libp2p."""

COUNTS = {
    "64 channels x 16 tasks, tracing off": 12_000,
    "64 channels x 16 tasks, tracing on": 6_000,
    "64 channels x 1 task, tracing off": 3_000,
    "64 channels x 1 task, tracing on": 1_500,
    "64 streams x 16 units, tracing off": 12_000,
    "1 channel x 16 tasks, tracing off": 1_000,
    "1 channel x 1 task, tracing off": 200,
    "32 channels x 16 over libp2p, tracing off": 6_000,
    "32 channels x 1 over libp2p, tracing off": 600,
    "32 channels x 1 over libp2p, tracing on": 400,
    "1 channel x 1 over libp2p, tracing off": 100,
}
"""Payments per round, by scenario. A peer serves 32 concurrent requests from another."""

TARGET_SCENARIO = "64 channels x 16 tasks, tracing off"
CALLS = 300
END_TIMEOUT_S = 10.0


def measure(name: str, call: Callable[[int], object]) -> None:
    """Print the median time per call."""
    rounds_us = []
    for number in range(2 * ROUNDS):
        start = time.perf_counter()
        for repeat in range(CALLS):
            call(number * CALLS + repeat)
        rounds_us.append((time.perf_counter() - start) / CALLS * 1e6)
    median_us = statistics.median(rounds_us)
    print(f"  {name:42s} {median_us:8.0f} {1e6 / median_us:10,.0f}")


def signatures() -> None:
    """Measure the CPU-bound primitives."""
    payer, payee = Identity.generate(), Identity.generate()
    payer_key, payee_key = EthKey.generate(), EthKey.generate()
    terms = ChannelTerms(
        chain_id=31337,
        contract=ZERO_ADDRESS,
        payer=payer.peer_id,
        payer_address=payer_key.address,
        payer_binding=make_binding(payer, payer_key),
        payee=payee.peer_id,
        deposit=Minor(1000),
        salt=bytes(32),
    )
    terms = with_payee(terms, make_binding(payee, payee_key))

    def update(nonce: int) -> ChannelUpdate:
        task_id = TaskId("task-" + "0a" * 16)
        return ChannelUpdate(nonce + 1, Minor(10), task_id, "ab" * 32, Minor(10))

    digest = state_digest(terms, update(0))
    signature = payer_key.sign(digest).signature
    state = encode_state(
        SignedState(
            encode_terms(terms), update(0), signature, payee_key.sign(digest).signature
        )
    )
    print(f"  {'':42s} {'us':>8s} {'per second':>10s}")
    measure("EIP-712 digest", lambda nonce: state_digest(terms, update(nonce)))
    measure("sign", lambda _nonce: payer_key.sign(digest))
    measure("recover", lambda _nonce: recover(digest, signature))
    measure("verify a co-signed state (known terms)", lambda _: verify_cosigned(state))


class PartyProcess:
    """A `benchmarks/network/payment_peer.py` process, controlled through JSON lines."""

    def __init__(self, settings: dict[str, Any], descriptor: int | None) -> None:
        self._process = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "benchmarks.network.payment_peer",
                json.dumps(settings),
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            pass_fds=() if descriptor is None else (descriptor,),
        )
        self.ready = self.receive()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            self._process.wait(END_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def send(self, do: str, **params: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"do": do, **params}) + "\n")
        self._process.stdin.flush()

    def receive(self) -> dict[str, Any]:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise SystemExit("a benchmark process exited unexpectedly")
        return json.loads(line)

    def do(self, do: str, **params: object) -> dict[str, Any]:
        self.send(do, **params)
        return self.receive()


class PartyPair:
    """A payer and a payee with their channels."""

    def __init__(
        self, payer: PartyProcess, payee: PartyProcess, *, tracing: bool
    ) -> None:
        self._parties = (payer, payee)
        self._tracing = tracing
        self._channels = payer.do("open", payee=payee.ready["peer_id"], count=CHANNELS)[
            "channels"
        ]

    def pay(
        self, *, count: int, channels: int, concurrency: int, streams: bool
    ) -> dict[str, float]:
        """Make `count` payments; return the rate, latency and each party's CPU time."""
        payer, payee = self._parties
        payee.do("expect", streams=streams)
        before_s = self._cpu_s()
        result = payer.do(
            "stream" if streams else "pay",
            channels=self._channels[:channels],
            count=count,
            concurrency=concurrency,
        )
        total_s = result["total_s"] + self._flush()
        cpu_us = [
            (after - before) / count * 1e6
            for before, after in zip(before_s, self._cpu_s(), strict=True)
        ]
        return {
            "rate_per_s": count / total_s,
            "p50_ms": result["p50_ms"],
            "p99_ms": result["p99_ms"],
            "states_per_s": result["states"] / total_s,
            "payer_us": cpu_us[0],
            "payee_us": cpu_us[1],
        }

    def _cpu_s(self) -> list[float]:
        return [party.do("cpu")["cpu_s"] for party in self._parties]

    def _flush(self) -> float:
        if not self._tracing:
            return 0.0
        started = time.perf_counter()
        for party in self._parties:
            party.send("flush")
        for party in self._parties:
            party.receive()
        return time.perf_counter() - started


@contextmanager
def party_pair(
    transport: str, *, tracing: bool, endpoint: str, root: Path
) -> Iterator[PartyPair]:
    """Run a payer and a payee, connected by a socket pair or by libp2p."""
    payer, payee = Identity.generate(), Identity.generate()
    sockets = socket.socketpair() if transport == "pair" else (None, None)

    def settings(
        identity: Identity, other: Identity, end: socket.socket | None
    ) -> dict[str, Any]:
        return {
            "transport": transport,
            "tracing": tracing,
            "endpoint": endpoint,
            "directory": str(root / identity.peer_id),
            "seed": identity.seed.hex(),
            "other": other.peer_id,
            "fd": end.fileno() if end else None,
        }

    with ExitStack() as stack:
        descriptors = [end and stack.enter_context(end).fileno() for end in sockets]
        payee_process = stack.enter_context(
            PartyProcess(settings(payee, payer, sockets[1]), descriptors[1])
        )
        payer_process = stack.enter_context(
            PartyProcess(
                settings(payer, payee, sockets[0])
                | {"address": payee_process.ready.get("address")},
                descriptors[0],
            )
        )
        yield PartyPair(payer_process, payee_process, tracing=tracing)


@contextmanager
def sink() -> Iterator[str]:
    """Run an OTLP sink in a separate process; yield its endpoint."""
    with subprocess.Popen(
        [sys.executable, "-m", "benchmarks.support.otlp_sink"],
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        try:
            yield f"http://127.0.0.1:{int(process.stdout.readline())}"
        finally:
            process.kill()


def payments(rounds: int, endpoint: str, root: Path) -> None:
    """Measure all payment scenarios in alternating rounds."""
    with ExitStack() as stack:
        pairs = {
            (transport, tracing): stack.enter_context(
                party_pair(transport, tracing=tracing, endpoint=endpoint, root=root)
            )
            for transport in ("pair", "libp2p")
            for tracing in (False, True)
        }

        def run(name: str, count: int) -> dict[str, float]:
            transport = "libp2p" if "libp2p" in name else "pair"
            channels, _, _, concurrency, *_ = name.replace(",", "").split()
            return pairs[transport, "tracing on" in name].pay(
                count=count,
                channels=int(channels),
                concurrency=int(concurrency),
                streams="streams" in name,
            )

        for name, count in COUNTS.items():
            run(name, min(count, 200))
        figures = {name: [] for name in COUNTS}
        for _ in range(rounds):
            for name, count in COUNTS.items():
                figures[name].append(run(name, count))
    report(figures)


def report(figures: dict[str, list[dict[str, float]]]) -> None:
    """Print the medians and compare them with the target."""
    columns = (
        *("rate_per_s", "states_per_s", "p50_ms", "p99_ms"),
        *("payer_us", "payee_us"),
    )
    titles = (
        *("per second", "states/s", "p50 ms", "p99 ms"),
        *("payer CPU us", "payee CPU us"),
    )
    print(
        f"\n  {'end-to-end payments':42s}"
        + "".join(f"{title:>13s}" for title in titles)
    )
    for name, rounds in figures.items():
        medians = [
            statistics.median(sample[column] for sample in rounds) for column in columns
        ]
        print(f"  {name:42s}" + "".join(f"{median:13,.1f}" for median in medians))
    rate_per_s = statistics.median(
        sample["rate_per_s"] for sample in figures[TARGET_SCENARIO]
    )
    verdict = "met" if rate_per_s >= TARGET_PER_S else "MISSED"
    print(
        f"\n  target: {TARGET_PER_S:,}/s with {TARGET_SCENARIO}: {rate_per_s:,.0f}/s, {verdict}"
    )
    load = ", ".join(f"{load:.1f}" for load in os.getloadavg())
    print(f"  load average ({os.cpu_count()} cores): {load}")


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS
    signatures()
    with sink() as endpoint, tempfile.TemporaryDirectory(dir=Path.cwd()) as directory:
        payments(rounds, endpoint, Path(directory))


if __name__ == "__main__":
    main()
