"""A task is paid exactly once when a disk fills up temporarily."""

import pytest
import trio

from kit.node.task_world import TASKS, open_world
from zerostate.node.storage.archive import DEBT_NAME
from zerostate.node.task import results, transfer

PRICE = {"base": 10, "per_gigafuel": 0, "max_total": 10}
MODULE = (TASKS / "sha256.wasm").read_bytes()


@pytest.fixture(autouse=True)
def fast_retries(monkeypatch):
    """Shorten the executor's result retry intervals."""
    monkeypatch.setattr(results, "POLL_INTERVAL_S", 0.05)
    monkeypatch.setattr(results, "INITIAL_BACKOFF_S", 0.05)


class FullDisk:
    """Replacement for `TaskArchive.save` that fails while `is_full` is set."""

    def __init__(self, archive, failure_value):
        self.save, self.failure_value = archive.save, failure_value
        self.is_full = True

    async def __call__(self, *args):
        return self.failure_value if self.is_full else await self.save(*args)


async def paid_by(layers):
    return sum(view.paid for view in await layers.payments.channels.views())


@pytest.mark.parametrize("is_long", [False, True])
async def test_result_is_resent_until_requester_can_store_it(
    tmp_path, monkeypatch, is_long
):
    if is_long:
        # Force chunked transfer.
        monkeypatch.setattr(transfer, "MAX_UNCHUNKED_OUTPUT_BYTES", 1)
        monkeypatch.setattr(transfer, "CHUNK_BYTES", 50)
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        disk = layers.archive.save = FullDisk(layers.archive, None)
        report = await world.run(MODULE, manifest={"price": PRICE})
        assert report.is_outstanding
        assert list(layers.pending.all()) == [report.task_id]

        received = trio.Event()

        async def on_late_result(late):
            assert (late.task_id, late.outcome) == (report.task_id, "ok")
            assert late.output == report.output
            received.set()
            return True

        layers.requester.late.on_late_result = on_late_result
        disk.is_full = False
        with trio.fail_after(20):
            await received.wait()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(layers.debts.run)
                while len(layers.pending) or await layers.archive.tasks_with_file(
                    DEBT_NAME
                ):
                    pass  # `tasks_with_file` is a checkpoint
                nursery.cancel_scope.cancel()
        assert await paid_by(layers) == 10
