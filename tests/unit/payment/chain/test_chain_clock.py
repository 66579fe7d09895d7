"""The chain's time between blocks."""

from zerostate.payment.chain.clock import ChainClock
from zerostate.payment.chain.model import BlockRef, Head
from zerostate.testing import FakeClock


def test_chain_clock_advances_while_the_same_head_is_observed():
    local = FakeClock()
    clock = ChainClock(local)
    head = Head(BlockRef(1, bytes(32)), timestamp_s=1000, base_fee_wei=1)

    for _ in range(3):
        clock.observe(head)
        local.advance(10)

    assert clock.now_unix_s() == 1030
