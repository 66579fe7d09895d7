import trio

from zerostate.ids import PeerId
from zerostate.node.task.admission import (
    MAX_WAITING,
    RESERVATION_S,
    STALE_AFTER_S,
    RequesterQueue,
)

ANN, BEN, CLO = map(PeerId, ("ann", "ben", "clo"))


def positions(turns, *names, free=0):
    return [turns.queue_position(name, f"task of {name}", free=free) for name in names]


async def test_requesters_are_queued_in_arrival_order(autojump_clock):
    turns = RequesterQueue()
    assert positions(turns, ANN, BEN, CLO, ANN) == [0, 1, 2, 0]

    turns.start(ANN)
    assert positions(turns, ANN, BEN, CLO, free=1) == [2, 0, 1]


async def test_requester_that_stops_retrying_is_dropped(autojump_clock):
    turns = RequesterQueue()
    positions(turns, ANN)
    await trio.sleep(STALE_AFTER_S / 2)
    assert positions(turns, BEN) == [1]
    await trio.sleep(STALE_AFTER_S / 2)
    assert positions(turns, BEN) == [0]


async def test_unused_reservation_expires(autojump_clock):
    turns = RequesterQueue()
    for _ in range(2):
        assert positions(turns, ANN, BEN, free=1) == [0, 1]
        await trio.sleep(RESERVATION_S / 2)
    assert positions(turns, BEN, free=1) == [0]


async def test_free_worker_is_offered_in_queue_order(autojump_clock):
    turns = RequesterQueue()
    assert turns.offer() is None
    positions(turns, ANN, BEN)
    assert turns.offer() == (ANN, "task of ann")
    assert turns.offer() == (BEN, "task of ben")
    assert turns.offer() is None


async def test_queue_length_is_limited(autojump_clock):
    turns = RequesterQueue()
    positions(turns, *(PeerId(f"peer {number}") for number in range(MAX_WAITING + 10)))
    assert positions(turns, ANN) == [MAX_WAITING]
