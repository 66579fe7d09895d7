"""The memory budget for request bodies, and responsiveness under load."""

import asyncio
import gzip
import threading
from collections import Counter

import httpx
import pytest

from kit.stack.memory_store import MemoryStore
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.collector.content_coding import decode_body, max_decoded_bytes
from zerostate.stack.collector.reservation import BusyError, Reservation
from zerostate.stack.otlp import decode_json
from zerostate.stack.server.memory_budget import Pool

_JSON = {"content-type": "application/json"}
_GZIPPED = {**_JSON, "content-encoding": "gzip"}
_DECODED_BYTES = 1_000_000
_BOMB = gzip.compress(b"{}".ljust(_DECODED_BYTES))


class _SlowStore:
    """Store that blocks writes until `released` is set."""

    def __init__(self):
        self.released = asyncio.Event()

    async def write(self, batch):
        await self.released.wait()


def _client(ingest):
    transport = httpx.ASGITransport(app=otlp_http_app(ingest))
    return httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1")


def _post(client, body, headers):
    return asyncio.create_task(client.post("/v1/traces", content=body, headers=headers))


async def _first_responses(tasks, count):
    waiting = set(tasks)
    done = set()
    while len(done) < count:
        more, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        done |= more
    return [task.result() for task in done]


def test_decompressed_size_is_charged_and_excess_gets_503():
    async def run():
        store, ledger = _SlowStore(), Ledger()
        budget = Pool(4 * _DECODED_BYTES + _DECODED_BYTES // 2)
        ingest = Ingest(store, ledger, budget)
        async with _client(ingest) as client:
            posts = [_post(client, _BOMB, _GZIPPED) for _ in range(20)]
            rejected = await _first_responses(posts, 16)
            health = await client.get("/healthz")
            assert health.status_code == 200
            assert budget.reserved_bytes == 4 * _DECODED_BYTES
            store.released.set()
            responses = await asyncio.gather(*posts)
            again = await _post(client, _BOMB, _GZIPPED)

        assert {response.status_code for response in rejected} == {503}
        assert {response.headers["retry-after"] for response in rejected} == {"2"}
        assert rejected[0].json()["message"] == "too many spans in flight; retry later"
        assert Counter(response.status_code for response in responses) == {
            200: 4,
            503: 16,
        }
        assert ledger.refused_requests == {"busy": 16}
        assert again.status_code == 200
        assert budget.reserved_bytes == 0

    asyncio.run(run())


def test_queued_bodies_are_not_charged_worst_case_size():
    # Each could expand 1032-fold. If all were charged for that, only two would fit.
    body = gzip.compress(b'{"resourceSpans":[]}')
    longest_bytes = max_decoded_bytes(body, "gzip", _DECODED_BYTES)

    async def run():
        budget = Pool(2 * longest_bytes + 20 * len(body))
        async with _client(Ingest(MemoryStore(), Ledger(), budget)) as client:
            posts = [_post(client, body, _GZIPPED) for _ in range(20)]
            return await asyncio.gather(*posts)

    assert {response.status_code for response in asyncio.run(run())} == {200}


def test_body_is_rejected_if_worst_case_size_exceeds_budget():
    body = gzip.compress(b"{}")

    async def run():
        budget = Pool(max_decoded_bytes(body, "gzip", _DECODED_BYTES))
        async with _client(Ingest(MemoryStore(), Ledger(), budget)) as client:
            return await _post(client, body, _GZIPPED)

    assert asyncio.run(run()).status_code == 503


def test_body_is_charged_while_it_is_received():
    async def run():
        ledger = Ledger()
        async with _client(Ingest(MemoryStore(), ledger, Pool(100))) as client:
            reply = await _post(client, b"{}".ljust(101), _JSON)
        assert reply.status_code == 503
        assert ledger.refused_requests == {"busy": 1}

    asyncio.run(run())


@pytest.mark.parametrize("what", ["inflating", "decoding"])
def test_receiver_responds_while_worker_thread_is_busy(what):
    async def run():
        ingest = Ingest(MemoryStore(), Ledger())
        done = threading.Event()
        occupied = asyncio.create_task(getattr(ingest, what).run(lambda: done.wait(30)))
        async with _client(ingest) as client:
            large = _post(client, _BOMB, _GZIPPED)
            small = await _post(client, b"{}", _JSON)
            health = await client.get("/healthz")
            assert (small.status_code, health.status_code) == (200, 200)
            assert not large.done()
            done.set()
            assert (await large).status_code == 200
        assert await occupied

    asyncio.run(run())


def test_large_body_is_decoded_in_worker_thread():
    threads = []

    def decode(body):
        threads.append(threading.current_thread())
        return decode_json(body)

    async def run():
        ingest = Ingest(MemoryStore(), Ledger())
        await ingest.accept(b"{}".ljust(_DECODED_BYTES), decode)

    asyncio.run(run())
    assert threads != [threading.main_thread()]


def test_small_bodies_yield_to_event_loop_between_decodes():
    decoded = []

    def decode(body):
        decoded.append(body)
        return decode_json(body)

    async def run():
        ingest = Ingest(MemoryStore(), Ledger())
        tasks = [asyncio.create_task(ingest.accept(b"{}", decode)) for _ in range(9)]
        waiting = set(tasks)
        while waiting:
            before = len(decoded)
            # One event loop iteration.
            await asyncio.sleep(0)
            assert len(decoded) <= before + 1
            waiting = {task for task in waiting if not task.done()}

    asyncio.run(run())
    assert len(decoded) == 9


def test_reservations_are_released_on_error():
    budget = Pool(10)
    with pytest.raises(BusyError):
        with Reservation(budget) as first, Reservation(budget) as second:
            first.hold(6)
            second.hold(4)
            first.hold(5)
            second.hold(6)
    assert budget.reserved_bytes == 0


@pytest.mark.parametrize("text", [b"", b"x", b"spans " * 99, bytes(3_000_000)])
def test_decoded_size_never_exceeds_reserved_size(text):
    body = gzip.compress(text, 9)
    decoded = decode_body(body, "gzip", 10**7)
    assert len(decoded) <= max_decoded_bytes(body, "gzip", 10**7) <= 10**7


def test_budget_grows_to_fit_a_raised_size_limit_and_never_shrinks():
    budget = Pool(100)
    budget.enlarge(20)
    with Reservation(budget) as share:
        share.hold(100)
        budget.enlarge(160)
        share.hold(160)
        with pytest.raises(BusyError):
            share.hold(161)
