"""Request retries, deduplication and cancellation."""

import pytest
import trio
from opentelemetry.trace import SpanKind, StatusCode

from zerostate.errors import (
    GuildFullError,
    OverloadedError,
    PeerLostError,
    RemoteError,
    RequestTimeoutError,
)
from zerostate.p2p import P2PConfig
from zerostate.p2p.messages.requests import (
    BACKOFF_FACTOR,
    INITIAL_BACKOFF_S,
    MAX_ATTEMPTS,
)
from zerostate.testing import SpanRecorder, assert_trace
from zerostate.testing.peers import open_memory_peers


class Handler:
    """Request handler that takes `delay_s` and records its calls."""

    def __init__(self, peer, delay_s=0.0):
        self.delay_s = delay_s
        self.started = []
        self.ended = 0
        peer.node.handle("task_result", self._handle)

    async def _handle(self, message):
        self.started.append(message.body)
        await trio.sleep(self.delay_s)
        self.ended += 1
        return b"done %d" % self.ended


def send_request(alice, bob, body=b"", **options):
    return alice.node.request(bob.peer_id, "task_result", body, **options)


def events(peer):
    (span,) = [span for span in peer.recorder.spans if span.kind is SpanKind.CLIENT]
    return [
        (event.attributes["message.attempt"], event.attributes["error.type"])
        for event in span.events
        if event.name == "message.sent_again"
    ]


async def test_retry_waits_for_running_handler(autojump_clock):
    recorder = SpanRecorder()
    async with open_memory_peers(2, recorder=recorder) as (alice, bob):
        handler = Handler(bob, delay_s=5)

        assert await send_request(alice, bob, timeout_s=9, attempts=3) == b"done 1"

        assert len(handler.started) == 1
        assert events(alice) == [(2, "request_timeout")]
        assert alice.node.stats()["requests.sent_again"] == 1
        assert bob.node.stats()["requests.repeated"] == 1
    assert_trace(
        recorder.spans,
        """
        p2p.message.task_result CLIENT
          p2p.message.task_result SERVER
        """,
    )


async def test_retry_after_completion_gets_cached_reply(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        handler = Handler(bob, delay_s=1)
        replies = []

        async def request():
            replies.append(await send_request(alice, bob, timeout_s=60, attempts=3))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(request)
            await trio.sleep(0.5)
            # The reply cannot be delivered, so it stays cached until the peers
            # reconnect.
            await bob.host.vanish()
            await trio.sleep(2)
            assert handler.ended == 1
            await alice.node.connect(bob.node.addresses[0])

        assert replies == [b"done 1"]
        assert len(handler.started) == 1
        assert events(alice) == [(2, "peer_lost")]
        assert bob.node.stats()["replies.undelivered"] == 1
        assert bob.node.stats()["requests.repeated"] == 1


async def test_retry_on_new_stream_receives_reply(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        handler = Handler(bob, delay_s=10)

        async def reconnect():
            await trio.sleep(1)
            await bob.host.vanish()
            await alice.node.connect(bob.node.addresses[0])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(reconnect)
            assert await send_request(alice, bob, timeout_s=60, attempts=2) == b"done 1"

        assert len(handler.started) == 1


async def test_error_replies_are_cached_for_retries(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        calls = []

        async def full(message):
            calls.append(message)
            await trio.sleep(3)
            raise GuildFullError("5 of 5")

        bob.node.handle("task_result", full)
        with pytest.raises(RemoteError, match="5 of 5"):
            await send_request(alice, bob, timeout_s=8, attempts=4)

        assert len(calls) == 1


async def test_overloaded_peer_is_retried_with_backoff(autojump_clock):
    config = P2PConfig(max_concurrent_handlers=1)
    async with open_memory_peers(2, config=config) as (alice, bob):
        handler = Handler(bob, delay_s=3)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send_request, alice, bob, b"first")
            await trio.sleep(0.1)
            started_s = trio.current_time()
            await send_request(alice, bob, b"second", timeout_s=60, attempts=3)

        waited_s = trio.current_time() - started_s
        # Rejected at 0 and after the first backoff; accepted after the second.
        assert waited_s == pytest.approx(INITIAL_BACKOFF_S * (1 + BACKOFF_FACTOR) + 3)
        assert handler.started == [b"first", b"second"]
        assert bob.node.stats()["requests.overloaded"] == 2


async def test_unanswered_request_times_out_after_all_attempts(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        Handler(bob, delay_s=600)
        start_s = trio.current_time()
        with pytest.raises(RequestTimeoutError, match="within 6 s"):
            await send_request(alice, bob, timeout_s=6, attempts=3)

        assert trio.current_time() - start_s == pytest.approx(6)
        span = alice.recorder.named("p2p.message.task_result")
        assert span.status.status_code is StatusCode.ERROR
        assert events(alice) == [(2, "request_timeout"), (3, "request_timeout")]


async def test_request_to_lost_peer_times_out_at_deadline(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        Handler(bob, delay_s=600)

        async def vanish():
            await trio.sleep(1)
            await bob.host.vanish()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(vanish)
            with pytest.raises(RequestTimeoutError):
                await send_request(alice, bob, timeout_s=9, attempts=3)


async def test_single_attempt_is_not_retried_or_cached(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        Handler(bob, delay_s=5)
        with pytest.raises(RequestTimeoutError):
            await send_request(alice, bob, timeout_s=2)
        await send_request(alice, bob)

        assert len(bob.node._server._handlers._cache) == 0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(bob.host.vanish)
            with pytest.raises(PeerLostError):
                await send_request(alice, bob)


@pytest.mark.parametrize("attempts", [0, MAX_ATTEMPTS + 1])
async def test_invalid_attempt_count_is_rejected(attempts):
    async with open_memory_peers(2) as (alice, bob):
        with pytest.raises(ValueError, match="attempts"):
            await send_request(alice, bob, attempts=attempts)


async def test_cancelling_caller_cancels_handler(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        handler = Handler(bob, delay_s=60)
        with trio.move_on_after(1):
            await send_request(alice, bob, timeout_s=100)
        await trio.sleep(1)

        assert (len(handler.started), handler.ended) == (1, 0)
        assert bob.node.stats()["requests.called_off"] == 1
        span = bob.recorder.named("p2p.message.task_result")
        assert span.attributes["zerostate.cancelled"] is True
        assert span.status.status_code is StatusCode.UNSET
        handler.delay_s = 0
        assert await send_request(alice, bob) == b"done 1"


async def test_handler_is_cancelled_when_request_expires(autojump_clock):
    """This holds even if the cancellation notice cannot be delivered."""
    async with open_memory_peers(2) as (alice, bob):
        handler = Handler(bob, delay_s=60)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_request_expecting_loss, alice, bob)
            await trio.sleep(1)
            await bob.host.vanish()
            await trio.sleep(3)

        assert (len(handler.started), handler.ended) == (1, 0)
        assert bob.node.stats()["handler.refused.request_timeout"] == 1


async def _request_expecting_loss(alice, bob):
    with pytest.raises(PeerLostError):
        await send_request(alice, bob, timeout_s=3)


async def test_cancelling_unknown_request_is_noop(autojump_clock):
    config = P2PConfig(max_concurrent_handlers=1)
    async with open_memory_peers(2, config=config) as (alice, bob):
        Handler(bob, delay_s=2)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send_request, alice, bob)
            await trio.sleep(0.1)
            with trio.move_on_after(0.5):
                with pytest.raises((RemoteError, OverloadedError)):
                    await send_request(alice, bob)

        assert "requests.called_off" not in bob.node.stats()
