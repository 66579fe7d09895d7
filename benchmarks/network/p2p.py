"""Cost of a message between two peers, compared with bare py-libp2p.

    python -m benchmarks.network.p2p [ROUNDS]

Each variant is two processes on loopback. The variants alternate in many short rounds, with
sequential and then concurrent requests, and their order is reversed in every other round.
Figures are medians over rounds, and ratios are medians of per-round ratios, so that changes
in machine load affect both sides.

ZeroState signs and verifies an envelope in each direction. "Tracing on" records a
CLIENT and
a SERVER span per request and exports them to a local sink; throughput includes the final
flush. Bare py-libp2p reads the length and then the body, as its own examples do.
Rate-limited
gossip between three and five processes and the DHT are measured last. Takes about 75 s.
"""

import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import combinations
from typing import Any, Self

from zerostate.evidence.identity import Identity

ROUNDS = 20
"""Even, so that each variant runs first as often as last."""

SIZES = (64, 4096)
"""Body sizes of requests and replies, in bytes."""

SEQUENTIAL_REQUESTS = 40
CONCURRENT_REQUESTS = 160
IN_FLIGHT = 16
HANDSHAKES = 7

GOSSIP_NODES = (3, 5)
GOSSIP_MESSAGES = 60
GOSSIP_RATE_PER_S = 20.0
"""A rate that five peers on two cores sustain, so that latency excludes queueing."""
DHT_RECORDS = 10

GOSSIP_TIMEOUT_S = 5.0
"""A message counts as lost if it has not arrived this long after the last publish."""

MAX_ON_OFF = 1.2
"""Target ratio of tracing on to tracing off."""

MAX_ON_BARE = 1.5
"""Target ratio of ZeroState, with envelopes, signatures and tracing, to bare py-libp2p."""

END_TIMEOUT_S = 10.0

MODES = ("bare", "off", "on")
TITLES = {
    "bare": "bare py-libp2p",
    "off": "ZeroState, tracing off",
    "on": "ZeroState, tracing on",
}


class PeerProcess:
    """A `benchmarks/network/p2p_peer.py` process, controlled through JSON lines."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "benchmarks.network.p2p_peer", json.dumps(settings)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.address = ""

    @property
    def pid(self) -> int:
        return self._process.pid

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

    def wait_ready(self) -> None:
        self.address = self.receive()["address"]

    def send(self, do: str, **params: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"do": do, **params}) + "\n")
        self._process.stdin.flush()

    def receive(self) -> dict[str, Any]:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise SystemExit("a benchmark peer exited unexpectedly")
        return json.loads(line)

    def do(self, do: str, **params: object) -> dict[str, Any]:
        self.send(do, **params)
        return self.receive()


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


@contextmanager
def peers(modes: Sequence[str], endpoint: str) -> Iterator[list[PeerProcess]]:
    """Run one peer per mode, each with the others as known peers."""
    identities = [Identity.generate() for _ in modes]
    with ExitStack() as stack:
        running = [
            stack.enter_context(
                PeerProcess(
                    {
                        "mode": mode,
                        "endpoint": endpoint,
                        "known": [other.peer_id for other in identities],
                        "seed": identity.seed.hex(),
                    }
                )
            )
            for mode, identity in zip(modes, identities, strict=True)
        ]
        for each in running:
            each.wait_ready()
        yield running


class Pair:
    """The client and the server of one variant."""

    def __init__(self, mode: str, client: PeerProcess, server: PeerProcess) -> None:
        self.mode = mode
        self._client = client
        self._server = server
        self.latency_us: dict[int, list[float]] = {size: [] for size in SIZES}
        self.all_us: dict[int, list[float]] = {size: [] for size in SIZES}
        """Latency of every sequential request, over all rounds."""
        self.each_us: dict[int, list[float]] = {size: [] for size in SIZES}
        """Time per request under concurrency, including export."""
        self.cpu_us: dict[int, list[float]] = {size: [] for size in SIZES}
        """CPU time of both processes per request, including export; robust to load."""
        self._cpu_used_s = 0.0
        self.handshake_ms = 0.0

    def pin(self) -> None:
        """Pin the client and the server to separate cores, if there are two.

        Otherwise Linux puts some pairs on one core and others on two, and the same
        request takes either 1.1 or 1.9 ms.
        """
        cores = sorted(os.sched_getaffinity(0))[:2]
        for core, end in zip(cores, (self._client, self._server), strict=False):
            os.sched_setaffinity(end.pid, {core})

    def warm_up(self) -> None:
        address = self._server.address
        self.handshake_ms = self._client.do(
            "handshakes", address=address, count=HANDSHAKES
        )["p50_ms"]
        self._client.do("connect", address=address)
        self._request(SIZES[0], SEQUENTIAL_REQUESTS, 1)
        self._flush()

    def run_sequential(self, size: int) -> None:
        cpu_before_s = self._cpu_s()
        result = self._request(size, SEQUENTIAL_REQUESTS, 1)
        self.latency_us[size].append(statistics.median(result["took_us"]))
        self.all_us[size] += result["took_us"]
        self._flush()
        self._cpu_used_s = self._cpu_s() - cpu_before_s

    def run_concurrent(self, size: int) -> None:
        """Keep `IN_FLIGHT` requests in flight. Call it after `run_sequential`."""
        cpu_before_s = self._cpu_s()
        result = self._request(size, CONCURRENT_REQUESTS, IN_FLIGHT)
        total_s = result["total_s"] + self._flush()
        self.each_us[size].append(total_s / CONCURRENT_REQUESTS * 1e6)
        cpu_s = self._cpu_used_s + self._cpu_s() - cpu_before_s
        self.cpu_us[size].append(
            cpu_s / (SEQUENTIAL_REQUESTS + CONCURRENT_REQUESTS) * 1e6
        )

    def _cpu_s(self) -> float:
        return sum(each.do("cpu")["cpu_s"] for each in (self._client, self._server))

    def _request(self, size: int, count: int, parallel: int) -> dict[str, Any]:
        return self._client.do(
            "request",
            address=self._server.address,
            size=size,
            count=count,
            parallel=parallel,
        )

    def _flush(self) -> float:
        if self.mode != "on":
            return 0.0
        started = time.perf_counter()
        self._client.send("flush")
        self._server.send("flush")
        self._client.receive()
        self._server.receive()
        return time.perf_counter() - started


def requests(rounds: int, endpoint: str) -> None:
    """Measure requests and handshakes, and compare them with the targets."""
    doubled = [mode for mode in MODES for _ in range(2)]
    with peers(doubled, endpoint) as running:
        pairs = {
            mode: Pair(mode, running[2 * number], running[2 * number + 1])
            for number, mode in enumerate(MODES)
        }
        for pair in pairs.values():
            pair.pin()
            pair.warm_up()
        turns = list(pairs.values())
        for _ in range(rounds):
            for size in SIZES:
                for pair in turns:
                    pair.run_sequential(size)
                for pair in turns:
                    pair.run_concurrent(size)
            turns.reverse()
    for size in SIZES:
        _print_requests(size, pairs)
    print("\nhandshake (dial, secure, multiplex), p50")
    for pair in pairs.values():
        print(f"  {TITLES[pair.mode]:24s} {pair.handshake_ms:10.1f} ms")


def _print_requests(size: int, pairs: dict[str, Pair]) -> None:
    print(
        f"\n{f'request and reply, {size} B':26s} {'p50 us':>8s} {'p99 us':>8s}"
        f" {f'/s, {IN_FLIGHT} in flight':>16s} {'CPU us':>8s}"
    )
    for mode, pair in pairs.items():
        figures = (pair.latency_us, pair.each_us, pair.cpu_us)
        p50, each, cpu = (statistics.median(series[size]) for series in figures)
        p99 = statistics.quantiles(pair.all_us[size], n=100)[-1]
        print(
            f"  {TITLES[mode]:24s} {p50:8.0f} {p99:8.0f} {1e6 / each:16,.0f} {cpu:8.0f}"
        )
    for numerator, denominator, target in (
        ("on", "off", MAX_ON_OFF),
        ("on", "bare", MAX_ON_BARE),
    ):
        latency, each, cpu = (
            _ratio(
                getattr(pairs[numerator], metric)[size],
                getattr(pairs[denominator], metric)[size],
            )
            for metric in ("latency_us", "each_us", "cpu_us")
        )
        verdict = "" if max(latency, each) <= target else "  MISSED"
        print(
            f"  {f'{numerator} / {denominator}':24s} {latency:8.2f} {'':8s} {each:16.2f}"
            f" {cpu:8.2f}  at most {target}{verdict}"
        )


def _ratio(numerator: list[float], denominator: list[float]) -> float:
    return statistics.median(a / b for a, b in zip(numerator, denominator, strict=True))


def gossip(nodes: int, endpoint: str) -> None:
    """Publish from one of `nodes` peers; print delivery latency and losses."""
    with peers(["on"] * nodes, endpoint) as running:
        for dialer, listener in combinations(running, 2):
            dialer.do("connect", address=listener.address)
        for each in running:
            each.do("subscribe")
        time.sleep(1.5)  # gossipsub fills its mesh once a second
        running[0].do("publish", count=GOSSIP_MESSAGES, rate_per_s=GOSSIP_RATE_PER_S)
        ages_ms: list[float] = []
        expected = GOSSIP_MESSAGES * (nodes - 1)
        deadline_s = time.monotonic() + GOSSIP_TIMEOUT_S
        while len(ages_ms) < expected and time.monotonic() < deadline_s:
            time.sleep(0.1)
            for each in running[1:]:
                ages_ms += each.do("received")["ages_ms"]
    p99 = statistics.quantiles(ages_ms, n=100)[-1]
    print(
        f"  {nodes} peers {statistics.median(ages_ms):14.1f} {p99:9.1f}"
        f" {expected - len(ages_ms):6d} of {expected}"
    )


def dht(nodes: int, endpoint: str) -> None:
    """Put records at one of `nodes` peers, and get them at another."""
    with peers(["on"] * nodes, endpoint) as running:
        for dialer, listener in combinations(running, 2):
            dialer.do("connect", address=listener.address)
        time.sleep(1.5)  # until the routing tables are filled
        put = running[0].do("dht_puts", count=DHT_RECORDS)
        author = running[0].address.rpartition("/")[2]
        got = running[-1].do("dht_gets", author=author, count=DHT_RECORDS)
    print(
        f"  {nodes} peers: put p50 {statistics.median(put['took_ms']):.1f} ms, held by"
        f" {put['holders']:.0f}; get p50 {statistics.median(got['took_ms']):.1f} ms,"
        f" max {max(got['took_ms']):.1f} ms; {got['found']} of {DHT_RECORDS} found"
    )


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS
    with sink() as endpoint:
        requests(rounds, endpoint)
        print(
            f"\ngossip, {GOSSIP_RATE_PER_S:.0f}/s {'p50 ms':>7s} {'p99 ms':>9s}   lost"
        )
        for nodes in GOSSIP_NODES:
            gossip(nodes, endpoint)
        print("\nDHT")
        dht(GOSSIP_NODES[-1], endpoint)


if __name__ == "__main__":
    main()
