"""A watchtower on an in-memory chain, without its HTTP server."""

from contextlib import asynccontextmanager

import trio

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.payment.memory_chain import CONTRACT
from zerostate.payment.tracing import PaymentTracer
from zerostate.payment.watchtower.config import WatchtowerConfig
from zerostate.payment.watchtower.intake import Intake
from zerostate.payment.watchtower.store import TowerStore
from zerostate.payment.watchtower.watcher import Watcher
from zerostate.testing import SpanRecorder


class Tower:
    def __init__(self, chain, store, **limits):
        self.recorder = SpanRecorder()
        self.watcher = Watcher(
            chain, store, PaymentTracer(self.recorder.provider), poll_s=0.001
        )
        config = WatchtowerConfig(
            data_dir="/nowhere",
            chain={"url": f"http://{UNREACHABLE_ADDRESS}", "contract": CONTRACT},
            **limits,
        )
        self.intake = Intake(chain, store, config, self.watcher.schedule)

    async def submit(self, data):
        """Submit a state and assert that it is accepted."""
        result = await self.intake.accept(data)
        assert result.rejection is None, result

    async def rejection_of(self, data):
        """Submit a state and return its rejection reason."""
        return (await self.intake.accept(data)).rejection


@asynccontextmanager
async def tower(tower_world, folder, **limits):
    store = await TowerStore.open(folder / "watchtower.db")
    try:
        opened = Tower(tower_world.tower, store, **limits)
        opened.store = store
        async with trio.open_nursery() as nursery:
            nursery.start_soon(opened.watcher.run)
            yield opened
            nursery.cancel_scope.cancel()
    finally:
        await store.close()


async def until(condition):
    with trio.fail_after(10):
        while not condition():  # noqa: ASYNC110  # no event to wait on
            await trio.sleep(0.002)
