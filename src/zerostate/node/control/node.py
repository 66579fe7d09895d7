"""The control API's method table, and its node-level methods."""

import os
from collections.abc import Mapping
from typing import Final, final

import trio

from zerostate.errors import InvalidQueryError
from zerostate.node.config import NodeConfig
from zerostate.node.control.balance import BalanceCommands
from zerostate.node.control.channels import ChannelCommands
from zerostate.node.control.group import GroupCommands
from zerostate.node.control.guilds import GuildCommands
from zerostate.node.control.jobs import JobCommands
from zerostate.node.control.peers import PeerCommands
from zerostate.node.control.server import Method, Params, number, text
from zerostate.node.control.tasks import TaskCommands
from zerostate.node.layers import Layers
from zerostate.node.progress import Progress
from zerostate.node.tracing import NodeTracer
from zerostate.telemetry import TelemetryHandle

MAX_FLUSH_S: Final = 30.0

NON_CANCELLABLE: Final = frozenset(
    {
        "submit",
        "peer_ban",
        "peer_unban",
        "guild_leave",
        "channel_close",
        "channel_close_all",
        "channel_dispute",
        "channel_withdraw",
    }
)
"""Methods that run to completion even if the client disconnects.

A working executor must be paid, guild members must be notified of a departure, a ban
must be persisted, and signatures and chain transactions cannot be revoked.
"""


@final
class Commands:
    def __init__(
        self,
        layers: Layers,
        tasks: TaskCommands,
        config: NodeConfig,
        telemetry: TelemetryHandle,
    ) -> None:
        self._layers = layers
        self._peers = layers.peers
        self._tasks = tasks
        self._config = config
        self._spans = layers.spans
        self._telemetry = telemetry

    def methods(self) -> dict[str, Method]:
        layers, trace_url = self._layers, self._telemetry.trace_url
        tracer = NodeTracer(layers.spans.provider)
        return {
            "info": self.info,
            "connect": self.connect,
            "submit": self._tasks.run,
            "flush": self.flush,
            "stats": self.stats,
            **PeerCommands(
                layers.peers, layers.bans, layers.peer_names, layers.duplicates
            ).methods(),
            **GroupCommands(layers.peers, layers.group).methods(),
            **GuildCommands(layers.guilds, layers.peers.peer_id).methods(),
            **self._tasks.methods(),
            **JobCommands(layers, self._tasks, tracer, trace_url).methods(),
            **ChannelCommands(layers.payments.channels, trace_url).methods(),
            **BalanceCommands(layers).methods(),
        }

    async def info(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return the node's peer id, addresses, service name, process id and check mode.

        ``peer_names`` has the names in the private group, or else those that executors claim.
        A short job ends before those arrive, so ``wait_for_names`` waits for them.
        ``suspects`` are the executors that have recently failed a spot check.
        ``warnings`` name the identities that several running peers use, and a low balance.
        """
        group = self._layers.group
        if group is None and params.get("wait_for_names"):
            await self._spans.wait_for_names(self._peers.connected())
        return {
            "peer_id": self._peers.peer_id,
            "addresses": list(self._peers.addresses),
            "service_name": self._config.service_name,
            "pid": os.getpid(),
            "spot_check_by": self._config.spot_check_by,
            "suspects": sorted(self._layers.requester.suspects()),
            "peer_names": self._layers.peer_names(),
            "warnings": [
                *self._layers.duplicates.warnings(),
                *self._layers.account.warnings(),
            ],
        }

    async def connect(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Connect to the peer at ``address``."""
        address = text(params, "address")
        try:
            return {"peer_id": await self._peers.connect(address)}
        except ValueError as exc:
            raise InvalidQueryError(f"address: {exc}") from exc

    async def flush(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return all finished spans to their requesters, and export them."""
        timeout_s = number(params, "timeout_s", 5.0, MAX_FLUSH_S)
        with trio.move_on_after(timeout_s) as scope:
            await self._spans.flush()
        timeout_s = max(0.0, scope.deadline - trio.current_time())
        flushed = await trio.to_thread.run_sync(self._telemetry.force_flush, timeout_s)
        return {"flushed": flushed}

    async def stats(self, _params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return the node's counters."""
        return {
            **self._peers.stats(),
            **self._layers.guilds.stats(),
            **self._tasks.stats(),
        }
