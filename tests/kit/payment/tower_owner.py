"""A subprocess that submits states to a watchtower and runs until killed."""

import sys

import trio

from zerostate.ids import ChannelId
from zerostate.payment.watchtower.client import WatchtowerClient


def submit_states() -> None:
    """Submit the states in ``sys.argv``, then print a confirmation line."""
    trio.run(_submit, *sys.argv[1:])


async def _submit(url: str, channel_id: str, *states: str) -> None:
    client = WatchtowerClient([url])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.run)
        for state in states:
            client.submit(ChannelId(channel_id), bytes.fromhex(state))
        while not client.counts[0].submitted:  # noqa: ASYNC110  # a counter has no event
            await trio.sleep(0.01)
        sys.stdout.write("submitted\n")
        sys.stdout.flush()
        await trio.sleep_forever()
