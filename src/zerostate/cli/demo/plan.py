"""Roles, ports and process specifications of the demo network."""

import json
import socket
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from zerostate.cli.demo.processes import ProcessSpec
from zerostate.errors import PortInUseError
from zerostate.ids import PeerId
from zerostate.node.storage.identity import load_or_create

LOOPBACK: Final = "127.0.0.1"

MIN_PEERS: Final = 3
"""The smallest guild: a requester, an executor and one other member."""

MAX_PEERS: Final = 12
"""Maximum number of peers. Each needs about 100 MB of memory and 1 s of CPU time to start."""

EXPORT_DELAY_S: Final = 0.2
"""Span export interval. A killed peer loses the spans that it has not exported yet."""

CHAIN: Final = "chain"

STACK: Final = "stack"

PEER_PROGRAM: Final = "zerostate.node.__main__"
CHAIN_PROGRAM: Final = "zerostate.payment.devchain.__main__"
STACK_PROGRAM: Final = "zerostate.stack.__main__"

CONTRACT: Final = "0x5a65726f5374617465204368616e6e656c202031"
"""Address of the channel contract in the genesis block ("ZeroState Channel  1" in ASCII).

A fixed address lets the peers start without waiting for a deployment.
"""

WINDOW_S: Final = 30
"""Dispute window, kept short so that a unilateral close settles quickly."""

_POLL_S: Final = 0.25
"""Chain polling interval, which bounds the delay of the executor's claim. An idle poll takes 4 ms.
"""


@dataclass(frozen=True, slots=True)
class DemoPorts:
    otlp_http: int = 4318
    """OTLP over HTTP (OpenTelemetry protocol specification, default port)."""

    otlp_grpc: int = 4317
    """OTLP over gRPC (OpenTelemetry protocol specification, default port)."""

    ui: int = 16686
    """Web UI and query API (Jaeger's default port)."""

    chain: int = 8545
    """JSON-RPC of the embedded chain (Ethereum's default port)."""


DEFAULT_PORTS: Final = DemoPorts()


@dataclass(frozen=True, slots=True)
class Role:
    role: str
    service: str
    capabilities: tuple[str, ...] = ()
    is_funded: bool = False
    """Whether the peer needs a funded account on the chain."""


SPARE: Final = Role("executor", "executor-2", ("wasm",), is_funded=True)
"""The executor that takes over when the user stops the first one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Programs:
    peer: str = PEER_PROGRAM
    chain: str = CHAIN_PROGRAM
    stack: str = STACK_PROGRAM


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkPlan:
    peers: int
    """Number of peers, from `MIN_PEERS` to `MAX_PEERS`."""

    data_dir: Path

    is_data_dir_explicit: bool
    """Whether the user set `data_dir`. If not, a temporary directory is used when it is locked."""

    run_dir: Path
    """Private directory for keys, sockets, configuration files and logs."""

    shared_stack: bool = False
    """Whether every peer exports to the stack, instead of only the requester."""

    all_execute: bool = False
    """Whether the other members are executors too, instead of witnesses."""

    has_spare: bool = False
    """Whether to start `SPARE` in addition to `peers`."""

    verbose: bool = False

    programs: Programs = Programs()

    ports: Mapping[str, int] = field(default_factory=dict)
    """The ports that the user has set, by their field in `DemoPorts`."""


def roles(peers: int, *, all_execute: bool = False) -> tuple[Role, ...]:
    members = (
        Role("executor", f"executor-{number + 1}", ("wasm",), is_funded=True)
        if all_execute
        else Role(
            "member", "member" if number == 1 else f"member-{number}", ("witness",)
        )
        for number in range(1, peers - 1)
    )
    return (
        Role("requester", "requester", is_funded=True),
        Role("executor", "executor", ("wasm",), is_funded=True),
        *members,
    )


def make_identity(peer_dir: Path) -> PeerId:
    """Create a peer's identity key up front, so that each config can list the other peers."""
    peer_dir.mkdir(mode=0o700, exist_ok=True)
    return load_or_create(peer_dir / "identity.key").peer_id


def peer_spec(
    plan: NetworkPlan, ports: DemoPorts, role: Role, peer_ids: Mapping[Role, PeerId]
) -> ProcessSpec:
    """Write a peer's configuration file and return its process spec."""
    peer_dir = plan.run_dir / role.service
    exports = plan.shared_stack or role.role == "requester"
    config = {
        "service_name": role.service,
        "data_dir": str(peer_dir),
        "listen": [f"/ip4/{LOOPBACK}/tcp/0"],
        "known": [peer_id for other, peer_id in peer_ids.items() if other != role],
        "capabilities": list(role.capabilities),
        # The user is waiting for these tasks.
        "worker_nice": 0,
        "otlp_endpoint": f"http://{LOOPBACK}:{ports.otlp_http}",
        "export_spans": exports,
        "collect_spans": not plan.shared_stack,
        "send_logs": exports,
        "jaeger_ui": f"http://{LOOPBACK}:{ports.ui}",
        "export_delay_s": EXPORT_DELAY_S,
        "die_with_parent": True,
        **(chain_settings(ports.chain) if role.is_funded else {}),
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


def choose_ports(
    preferred: DemoPorts = DEFAULT_PORTS, required: Mapping[str, int] | None = None
) -> DemoPorts:
    """Return the `required` ports, and otherwise the `preferred` or any free ones.

    The ports are not reserved, so binding them later may still fail.

    Raises:
        PortInUseError: A required port is unavailable, or no port is free.
    """
    sockets: list[socket.socket] = []
    try:
        ports = {
            name: _reserve_port(f"--{name.replace('_', '-')}", (port,), sockets)
            for name, port in (required or {}).items()
        }
        for name, port in asdict(preferred).items():
            if name not in ports:
                ports[name] = _reserve_port(name, (port, 0), sockets)
        return DemoPorts(**ports)
    finally:
        for sock in sockets:
            sock.close()


def stack_spec(plan: NetworkPlan, data_dir: Path, ports: DemoPorts) -> ProcessSpec:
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
        is_server=True,
    )


def chain_spec(
    run_dir: Path, port: int, funded: Iterable[Path], *, program: str = CHAIN_PROGRAM
) -> ProcessSpec:
    """Return the process spec of a new chain.

    `funded` lists the data directories of the peers whose accounts are funded at genesis.
    """
    options = (
        "--supervised",
        *("--db", str(run_dir / "chain.db")),
        *("--port", str(port)),
        *("--contract", CONTRACT),
        *(part for peer_dir in funded for part in ("--fund", str(peer_dir))),
    )
    return ProcessSpec(
        name=CHAIN,
        program=program,
        arguments=options,
        log_path=run_dir / "chain.log",
        is_server=True,
    )


def chain_settings(port: int) -> dict[str, object]:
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


def _reserve_port(
    name: str, candidates: tuple[int, ...], held: list[socket.socket]
) -> int:
    """Bind the first free candidate, and keep the socket open so that it is not chosen twice."""
    problem = ""
    for candidate in candidates:
        bound = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        held.append(bound)
        # Treat ports in TIME_WAIT as free, as the servers do.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            bound.bind((LOOPBACK, candidate))
            bound.listen(1)
        except OSError as exc:
            problem = f"cannot listen on {LOOPBACK}:{candidate}: {exc.strerror}"
            continue
        number: int = bound.getsockname()[1]
        return number
    raise PortInUseError(f"{name}: {problem}").with_hint(
        "choose another port, or 0 for any free one"
    )
