"""What the demo starts: peers and their roles, ports, a chain, and their settings."""

import json
import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate.cli.demo.processes import ProcessSpec
from zerostate.errors import PortInUseError
from zerostate.ids import PeerId
from zerostate.node.storage.identity import load_or_create

LOOPBACK: Final = "127.0.0.1"
"""The only address the demo listens on."""

MIN_PEERS: Final = 3
"""Requester, executor and one member more: the least that makes a guild of strangers."""

MAX_PEERS: Final = 12
"""Each peer is a process of some 100 MB that needs a second of a core to start."""

EXPORT_DELAY_S: Final = 0.2
"""Longest wait of a peer before it exports ended spans, in seconds: what a killed peer
has not exported by then is lost."""

CHAIN: Final = "chain"
"""What people call the chain's process."""

STACK: Final = "stack"
"""What people call the stack's process."""

PEER_PROGRAM: Final = "zerostate.node.__main__"
CHAIN_PROGRAM: Final = "zerostate.payment.devchain.__main__"
STACK_PROGRAM: Final = "zerostate.stack.__main__"

CONTRACT: Final = "0x5a65726f5374617465204368616e6e656c202031"
"""Where the channel contract lies in the demo's genesis; "ZeroState Channel  1" in
ASCII. Known before the chain is up, so that the peers need not wait for a deployment."""

WINDOW_S: Final = 30
"""Challenge window of the demo's channels, in seconds. Closing together needs none; a party
that closes one alone should not wait for long."""

_POLL_S: Final = 0.25
"""Time between the peers' looks at the chain, in seconds: the executor claims so soon
after the requester has settled. A look at a chain that has not moved takes 4 ms."""


@dataclass(frozen=True, slots=True)
class DemoPorts:
    """The three ports of the tracing stack, and the chain's."""

    otlp_http: int = 4318
    """OTLP over HTTP (OpenTelemetry protocol specification, default port)."""

    otlp_grpc: int = 4317
    """OTLP over gRPC (OpenTelemetry protocol specification, default port)."""

    ui: int = 16686
    """Page and query API, where Jaeger has them."""

    chain: int = 8545
    """JSON-RPC of the embedded chain, where Ethereum's tools look for it."""


DEFAULT_PORTS: Final = DemoPorts()
"""What services and people expect."""


@dataclass(frozen=True, slots=True)
class Role:
    """What one peer is for."""

    role: str
    service: str
    capabilities: tuple[str, ...] = ()
    has_money: bool = False
    """Pays or is paid: has an account on the chain."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Programs:
    """What the processes run; see `ProcessSpec.program`."""

    peer: str = PEER_PROGRAM
    chain: str = CHAIN_PROGRAM
    stack: str = STACK_PROGRAM


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkPlan:
    """What to start."""

    peers: int
    """How many peers, from `MIN_PEERS` to `MAX_PEERS`; the stack is not counted."""

    data_dir: Path
    """Where the stack keeps traces."""

    data_dir_is_named: bool
    """True: the user named `data_dir`. Otherwise a directory of this run's serves when
    another process holds it."""

    run_dir: Path
    """Private directory for everything else."""

    verbose: bool = False

    programs: Programs = Programs()


def roles(peers: int) -> tuple[Role, ...]:
    """Return what each of `peers` peers is for, the requester first."""
    members = (
        Role("member", "member" if number == 1 else f"member-{number}", ("witness",))
        for number in range(1, peers - 1)
    )
    return (
        Role("requester", "requester", has_money=True),
        Role("executor", "executor", ("wasm",), has_money=True),
        *members,
    )


def make_identity(peer_dir: Path) -> PeerId:
    """Make a peer's key before the peer, so that each config can name all others."""
    peer_dir.mkdir(mode=0o700, exist_ok=True)
    return load_or_create(peer_dir / "identity.key").peer_id


def peer_spec(
    plan: NetworkPlan, ports: DemoPorts, role: Role, peer_ids: Mapping[Role, PeerId]
) -> ProcessSpec:
    """Write the configuration of one peer, and return its process."""
    peer_dir = plan.run_dir / role.service
    config = {
        "service_name": role.service,
        "data_dir": str(peer_dir),
        "listen": [f"/ip4/{LOOPBACK}/tcp/0"],
        "known": [peer_id for other, peer_id in peer_ids.items() if other != role],
        "capabilities": list(role.capabilities),
        "otlp_endpoint": f"http://{LOOPBACK}:{ports.otlp_http}",
        "send_logs": True,
        "jaeger_ui": f"http://{LOOPBACK}:{ports.ui}",
        "export_delay_s": EXPORT_DELAY_S,
        "die_with_parent": True,
        **(chain_settings(ports.chain) if role.has_money else {}),
    }
    config_path = peer_dir / "config.json"
    config_path.write_text(json.dumps(config, indent=2), encoding="utf-8")
    verbose = ("--verbose",) if plan.verbose else ()
    return ProcessSpec(
        name=role.service,
        program=plan.programs.peer,
        arguments=("--config", str(config_path), *verbose),
        log_path=plan.run_dir / f"{role.service}.log",
    )


def choose_ports(preferred: DemoPorts = DEFAULT_PORTS) -> DemoPorts:
    """Return `preferred`, with a free port in place of each one that is taken.

    A port was free at that moment; a server that starts on it may still find it taken.

    Raises:
        PortInUseError: The machine has no free port at all.
    """
    held: list[socket.socket] = []
    try:
        return DemoPorts(
            otlp_http=_free_or_other(preferred.otlp_http, held),
            otlp_grpc=_free_or_other(preferred.otlp_grpc, held),
            ui=_free_or_other(preferred.ui, held),
            chain=_free_or_other(preferred.chain, held),
        )
    finally:
        for each in held:
            each.close()


def stack_spec(plan: NetworkPlan, data_dir: Path, ports: DemoPorts) -> ProcessSpec:
    """Return the process of a stack that keeps its traces in `data_dir`."""
    options = {
        "--data": data_dir,
        "--host": LOOPBACK,
        "--otlp-http": ports.otlp_http,
        "--otlp-grpc": ports.otlp_grpc,
        "--ui": ports.ui,
    }
    pairs = (str(part) for option in options.items() for part in option)
    return ProcessSpec(
        name=STACK,
        program=plan.programs.stack,
        arguments=(*pairs, "--supervised"),
        log_path=plan.run_dir / "stack.log",
        serves_others=True,
    )


def chain_spec(
    run_dir: Path, port: int, funded: Iterable[Path], *, program: str = CHAIN_PROGRAM
) -> ProcessSpec:
    """Return the process of a fresh chain at `port`.

    Args:
        run_dir: Where its file and its log go.
        port: Where it listens.
        funded: Directories of the peers whose payment keys have money from the start.
        program: What the process runs.
    """
    options = (
        "--supervised",
        *("--db", str(run_dir / "chain.db")),
        *("--port", str(port)),
        *("--contract", CONTRACT),
        *(part for each in funded for part in ("--fund", str(each))),
    )
    return ProcessSpec(
        name=CHAIN,
        program=program,
        arguments=options,
        log_path=run_dir / "chain.log",
        serves_others=True,
    )


def chain_settings(port: int) -> dict[str, object]:
    """Return what the configuration of a peer that pays or is paid says of the chain."""
    return {
        "chain": {
            "url": f"http://{LOOPBACK}:{port}",
            "contract": CONTRACT,
            # This chain cannot reorganise.
            "confirmations": 1,
            "poll_s": _POLL_S,
        },
        "channel_window_s": WINDOW_S,
    }


def _free_or_other(port: int, held: list[socket.socket]) -> int:
    """Bind `port`, or else any; keep it bound in `held`, so that none is given twice."""
    for candidate in (port, 0):
        bound = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        held.append(bound)
        # As servers do, so that a port in TIME_WAIT counts as free.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            bound.bind((LOOPBACK, candidate))
            bound.listen(1)
        except OSError:
            continue
        number: int = bound.getsockname()[1]
        return number
    raise PortInUseError(f"no free port on {LOOPBACK}")
