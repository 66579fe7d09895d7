"""Registry gate scenario: health checks."""

import trio

from zerostate.semconv import attributes as attr


async def health_scenario(world):
    """Run an explicit health check, then wait for a periodic one."""
    requester, member = world.layers["requester"], world.layers["member"]
    report = await requester.peers.health.check(member.peers.peer_id)
    assert report.clock_offset_ns is not None
    with trio.fail_after(10):
        while not any(  # noqa: ASYNC110  # no event to wait on
            attr.BACKGROUND in span.attributes
            for span in world.all_spans()
            if span.name == "p2p.health_check"
        ):
            await trio.sleep(0.05)
