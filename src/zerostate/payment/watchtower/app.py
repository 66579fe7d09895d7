"""Watchtower composition root and entry point."""

import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass
from typing import Final

import trio

import zerostate
from zerostate._base.files import make_key_directory
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthAddress, EthKey, check_backend
from zerostate.payment.chain import Chain
from zerostate.payment.chain.account import open_chain
from zerostate.payment.keys.key_file import key_of
from zerostate.payment.keys.keystore import Passphrase
from zerostate.payment.tracing import PaymentTracer
from zerostate.payment.watchtower.config import WatchtowerConfig
from zerostate.payment.watchtower.intake import Intake, TowerServer
from zerostate.payment.watchtower.store import TowerStore
from zerostate.payment.watchtower.watcher import Watcher
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.tracer import init_tracer

STORE_FILE: Final = "watchtower.db"

TELEMETRY_SHUTDOWN_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class ReadyInfo:
    url: str
    """URL to which peers submit states."""

    address: EthAddress
    """The account that sends challenges; it must be funded for gas."""

    channels: int
    """Number of channels being watched at startup."""


async def run(
    config: WatchtowerConfig, on_ready: Callable[[ReadyInfo], Awaitable[None]]
) -> None:
    """Run a watchtower until cancelled.

    Args:
        on_ready: Called once it is watching the chain and accepting states.

    Raises:
        ConfigError: The settings are invalid, or a newer version wrote the store.
        StoreLockedError: Another watchtower runs on ``data_dir``.
        PortInUseError: The port is in use.
        ChainError: The chain is unreachable, or the contract is not deployed.
    """
    telemetry = init_tracer(
        TelemetryConfig(
            service_name=config.service_name,
            service_version=zerostate.__version__,
            otlp_endpoint=config.otlp_endpoint,
            enabled=config.tracing,
        )
    )
    try:
        check_backend()
        key = await trio.to_thread.run_sync(_prepare, config)
        async with open_chain(config.chain_config, key) as chain:
            if chain.chain_id != config.chain_id:
                raise ConfigError(
                    f"chain.chain_id: expected {config.chain_id}, but the RPC "
                    f"node reports {chain.chain_id}"
                )
            tracer = PaymentTracer(telemetry.provider)
            async with open_tower(config, chain, tracer) as ready:
                await on_ready(ready)
                await trio.sleep_forever()
    finally:
        telemetry.shutdown(TELEMETRY_SHUTDOWN_S)


@asynccontextmanager
async def open_tower(
    config: WatchtowerConfig, chain: Chain, tracer: PaymentTracer
) -> AsyncIterator[ReadyInfo]:
    """Watch `chain` and accept states for the duration of the context.

    Raises:
        ConfigError: A newer version wrote the store, or the listen address is not
            local.
        StoreLockedError: Another watchtower runs on ``data_dir``.
        PortInUseError: The port is in use.
    """
    store = await TowerStore.open(config.data_dir / STORE_FILE)
    try:
        watcher = Watcher(chain, store, tracer, poll_s=config.poll_s)
        intake = Intake(chain, store, config, watcher.schedule)
        server = TowerServer(*config.address, intake, lambda: _status(intake, watcher))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watcher.run)
            thread = threading.Thread(
                target=server.serve_forever, args=(0.1,), daemon=True
            )
            thread.start()
            try:
                yield ReadyInfo(server.url, chain.address, await store.count())
            finally:
                with trio.CancelScope(shield=True):
                    await trio.to_thread.run_sync(server.shutdown)
                server.server_close()
                nursery.cancel_scope.cancel()
    finally:
        await store.close()


def _status(intake: Intake, watcher: Watcher) -> dict[str, object]:
    return {
        "kept": intake.accepted,
        "refused": {reason.value: count for reason, count in intake.rejected.items()},
        **asdict(watcher.counts),
    }


def _prepare(config: WatchtowerConfig) -> EthKey:
    try:
        make_key_directory(config.data_dir)
    except OSError as exc:
        raise ConfigError(f"data_dir: {config.data_dir}: {exc.strerror}") from exc
    return key_of(config.data_dir, Passphrase.find(config.passphrase_file))
