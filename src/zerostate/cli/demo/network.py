"""Concurrent startup of the demo's tracing stack, chain and peers."""

import os
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.failures import ReportedError
from zerostate.cli.demo.fork_server import ForkServer, run_fork_server
from zerostate.cli.demo.plan import (
    CHAIN,
    MIN_PEERS,
    PEER_PROGRAM,
    SPARE,
    STACK,
    STACK_PROGRAM,
    DemoPorts,
    NetworkPlan,
    Programs,
    Role,
    chain_spec,
    choose_ports,
    make_identity,
    peer_spec,
    roles,
    stack_spec,
)
from zerostate.cli.demo.processes import (
    START_TIMEOUT_S,
    ManagedProcess,
    ProcessSpec,
    Supervisor,
    all_or_first_error,
    child_environment,
    concurrently,
)
from zerostate.cli.progress import Progress
from zerostate.cli.report import ProcessEntry
from zerostate.errors import PortInUseError, ProcessError, StoreLockedError
from zerostate.ids import PeerId
from zerostate.jobs.control import ControlClient

LAZY_IMPORTS: Final[Mapping[str, tuple[str, ...]]] = {
    PEER_PROGRAM: (
        "zerostate.p2p._libp2p",
        "zerostate.payment.chain._web3",
        "zerostate.node.ops.server",
    ),
    STACK_PROGRAM: ("zerostate.stack.app.stack",),
}
"""Modules that each program imports lazily but always needs in the demo."""

START_ATTEMPTS: Final = 3
"""Startup attempts, in case another process takes a chosen port before it is bound."""

START_TIMEOUT_PER_PEER_S: Final = 4.0
"""Extra startup time for each peer above `MIN_PEERS`, since they share the CPU."""

CONNECT_TIMEOUT_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Peer:
    role: Role
    peer_id: PeerId
    addresses: tuple[str, ...]
    process: ManagedProcess
    control: ControlClient


@dataclass(frozen=True, slots=True)
class Network:
    stack: ManagedProcess
    chain: ManagedProcess
    otlp_http: str
    ui: str
    data_dir: Path
    is_persistent: bool
    """Whether `data_dir` outlives the demo."""
    peers: tuple[Peer, ...]
    shared_stack: bool = True
    """Whether every peer exports to the stack."""
    spare: Peer | None = None
    """An executor that is not among `peers`, and takes no task until `connect_spare`."""

    @property
    def requester(self) -> Peer:
        return self.peers[0]

    @property
    def executor(self) -> Peer:
        return self.peers[1]

    def processes(self) -> tuple[ProcessEntry, ...]:
        peers = (
            ProcessEntry(
                peer.role.role, peer.role.service, peer.process.pid, peer.peer_id
            )
            for peer in (*self.peers, self.spare)
            if peer is not None
        )
        return (
            *peers,
            ProcessEntry(CHAIN, CHAIN, self.chain.pid, None),
            ProcessEntry(STACK, STACK, self.stack.pid, None),
        )

    def ended(self) -> list[str]:
        """Return the names of the processes that have exited prematurely."""
        processes = (self.stack, self.chain, *(peer.process for peer in self.peers))
        return [
            process.spec.name for process in processes if process.exit_code is not None
        ]


@contextmanager
def fork_servers(programs: Programs) -> Iterator[tuple[ForkServer, ForkServer]]:
    """Run two fork servers, one for the peers and the chain and one for the stack.

    The two sets of imports take about equally long and run in parallel.
    """
    environ = child_environment(os.environ)

    def server_for(*names: str) -> AbstractContextManager[ForkServer]:
        lazy = (module for name in names for module in LAZY_IMPORTS.get(name, ()))
        return run_fork_server(names, environ, lazy)

    with (
        server_for(programs.peer, programs.chain) as network_server,
        server_for(programs.stack) as stack_server,
    ):
        yield network_server, stack_server


async def start_network(
    plan: NetworkPlan, supervisor: Supervisor, progress: Progress
) -> Network:
    """Start the stack, the chain and the peers concurrently, and wait until all are ready.

    After an error, other processes may still be running; the supervisor stops them.

    Raises:
        ReportedError: A process reported a startup error.
        ProcessError: A process failed to start in time.
        PortInUseError: A port that the user has set is unavailable.
    """
    for attempt in range(1, START_ATTEMPTS + 1):
        ports = choose_ports(required=plan.ports)
        try:
            return await _start_all(plan, ports, supervisor, progress)
        except ReportedError as exc:
            if exc.reported.code != PortInUseError.code or attempt == START_ATTEMPTS:
                raise
        await supervisor.stop()
        progress.step("a chosen port is now in use; retrying")
    raise AssertionError("unreachable: the last attempt returns or raises")


async def connect_all(network: Network) -> None:
    """Connect the peers in a full mesh.

    Raises:
        ControlError: A peer cannot reach another.
        ProcessError: A peer does not respond.
    """
    await concurrently(
        _connect(dialer, listener)
        for position, dialer in enumerate(network.peers)
        for listener in network.peers[position + 1 :]
    )


async def connect_spare(network: Network) -> None:
    """Connect the spare executor, if there is one, to all peers. Raises like `connect_all`."""
    if spare := network.spare:
        await concurrently(_connect(spare, peer) for peer in network.peers)


async def _connect(dialer: Peer, listener: Peer) -> None:
    params = {"address": listener.addresses[0]}
    await dialer.control.call("connect", params, timeout_s=CONNECT_TIMEOUT_S)


async def _start_all(
    plan: NetworkPlan, ports: DemoPorts, supervisor: Supervisor, progress: Progress
) -> Network:
    peer_roles = roles(plan.peers, all_execute=plan.all_execute)
    if plan.has_spare:
        peer_roles += (SPARE,)
    peer_ids = {role: make_identity(plan.run_dir / role.service) for role in peer_roles}
    # Peers need not wait for the stack: they only contact it to export spans.
    extra_s = START_TIMEOUT_PER_PEER_S * (plan.peers - MIN_PEERS)
    async with all_or_first_error() as group:
        starting_stack = group.create_task(
            _start_stack(plan, ports, supervisor, progress)
        )
        starting_chain = group.create_task(
            _start_chain(plan, ports, peer_roles, supervisor, progress)
        )
        starting_peers = [
            group.create_task(
                _start_peer(
                    peer_spec(plan, ports, role, peer_ids),
                    role,
                    supervisor,
                    progress,
                    timeout_s=START_TIMEOUT_S + extra_s,
                )
            )
            for role in peer_roles
        ]
    stack, data_dir = starting_stack.result()
    peers = tuple(starting.result() for starting in starting_peers)
    return Network(
        stack=stack,
        chain=starting_chain.result(),
        otlp_http=str(stack.ready.get("otlp_http")),
        ui=str(stack.ready.get("ui")),
        data_dir=data_dir,
        is_persistent=data_dir == plan.data_dir,
        peers=peers[: plan.peers],
        spare=peers[-1] if plan.has_spare else None,
        shared_stack=plan.shared_stack,
    )


async def _start_stack(
    plan: NetworkPlan, ports: DemoPorts, supervisor: Supervisor, progress: Progress
) -> tuple[ManagedProcess, Path]:
    data_dir = plan.data_dir
    try:
        stack = await supervisor.start(stack_spec(plan, data_dir, ports))
    except ReportedError as exc:
        if exc.reported.code != StoreLockedError.code or plan.is_data_dir_explicit:
            raise
        progress.step(
            f"{plan.data_dir} is locked by another process; storing traces in a "
            "temporary directory that is deleted on exit"
        )
        data_dir = plan.run_dir / "traces"
        stack = await supervisor.start(stack_spec(plan, data_dir, ports))
    progress.step(f"stack is ready (pid {stack.pid}, {stack.ready.get('ui')})")
    return stack, data_dir


async def _start_chain(
    plan: NetworkPlan,
    ports: DemoPorts,
    peer_roles: tuple[Role, ...],
    supervisor: Supervisor,
    progress: Progress,
) -> ManagedProcess:
    funded = [plan.run_dir / role.service for role in peer_roles if role.is_funded]
    spec = chain_spec(plan.run_dir, ports.chain, funded, program=plan.programs.chain)
    chain = await supervisor.start(spec)
    progress.step(f"chain is ready (pid {chain.pid}, {chain.ready.get('url')})")
    return chain


async def _start_peer(
    spec: ProcessSpec,
    role: Role,
    supervisor: Supervisor,
    progress: Progress,
    *,
    timeout_s: float,
) -> Peer:
    process = await supervisor.start(spec, timeout_s=timeout_s)
    match process.ready:
        case {
            "peer_id": str(peer_id),
            "addresses": [str(_), *_] as addresses,
            "control": str(control),
        }:
            progress.step(f"{role.service} is ready (pid {process.pid}, {peer_id})")
            client = ControlClient(role.service, Path(control))
            listen_addresses = tuple(str(address) for address in addresses)
            return Peer(role, PeerId(peer_id), listen_addresses, process, client)
        case _:
            raise ProcessError(
                f"{role.service}: ready line lacks the peer id or addresses"
            )
