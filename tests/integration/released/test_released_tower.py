"""The current watchtower guards the channel states that a release stored."""

import trio

from zerostate.evidence.channel import decode_state
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.chain import ChainConfig
from zerostate.payment.chain.account import open_chain
from zerostate.payment.config import KEY_FILE, STORE_FILE
from zerostate.payment.contract import CosignedState
from zerostate.payment.keys.key_file import load_or_create_key
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.watchtower import app
from zerostate.payment.watchtower.config import WatchtowerConfig

TIMEOUT_S = 60


async def test_watchtower_disputes_stale_close_with_newest_state(released):
    first, *_, last = released.facts["tasks"]
    channel_id = ChannelId(last["channel_id"])
    with released.running_chain(), trio.fail_after(TIMEOUT_S):
        config = WatchtowerConfig(
            data_dir=released.directory / "tower",
            chain=released.chain,
            listen="127.0.0.1:0",
            poll_s=0.05,
            tracing=False,
        )
        async with (
            trio.open_nursery() as nursery,
            open_alice_account(released) as alice,
        ):
            ready = await nursery.start(run_watchtower, config)
            assert ready.channels == 1

            state = await payment_state(released, first["id"])
            await alice.confirm(await alice.start_close(channel_id, state))
            newest = len(released.facts["tasks"])
            while (await alice.channel(channel_id)).nonce != newest:  # noqa: ASYNC110  # the chain has no event
                await trio.sleep(0.05)
            nursery.cancel_scope.cancel()


async def run_watchtower(config, task_status=trio.TASK_STATUS_IGNORED):
    async def on_ready(ready):
        task_status.started(ready)

    await app.run(config, on_ready)


def open_alice_account(released):
    """Open alice's account with a transaction journal separate from her peer's."""
    journal = released.directory / "journal"
    journal.mkdir()
    settings = dict(released.chain)
    config = ChainConfig(data_dir=journal, **settings)
    return open_chain(
        config, load_or_create_key(released.directory / "alice" / KEY_FILE)
    )


async def payment_state(released, task_id):
    store = await PaymentStore.open(released.directory / "alice" / STORE_FILE)
    try:
        payment = await store.payment(TaskId(task_id))
    finally:
        await store.close()
    return CosignedState.of(decode_state(payment.state))
