"""Registry gate scenario: DHT and discovery."""

import trio

from zerostate.semconv import attributes as attr


async def dht_scenario(world):
    """Put, get and find a peer, then wait for background advertisement."""
    requester, member = (world.layers[name].peers for name in ("requester", "member"))
    stored = await requester.dht.put("status", b"up")
    assert stored.peers == 2
    record = await member.dht.get(requester.peer_id, "status")
    assert record.value == b"up"
    assert await member.dht.find_peer(requester.peer_id) == requester.addresses
    with trio.fail_after(10):
        # The executor advertises its capabilities in the background.
        while not await requester.discovery.find("wasm"):  # noqa: ASYNC110  # no event to wait on
            await trio.sleep(0.05)
    assert any(
        attr.BACKGROUND in span.attributes
        for span in world.all_spans()
        if span.name == "p2p.dht.put"
    )
